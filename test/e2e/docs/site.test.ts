// Builds the documentation site, serves it with VitePress, and tests its search in a real Chromium.

import { execFile } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { ServerChild } from '../../support/helpers/child.ts';
import { freePorts, isListening } from '../../support/helpers/ports.ts';
import { until } from '../../support/helpers/wait.ts';
import { ROOT } from '../../support/repository/root.ts';
import { type BrowserPage, Chromium } from '../../support/servers/chromium.ts';

let directory: string;
let browser: Chromium;
let server: ServerChild;
let url: string;

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'snap-site-'));
  await promisify(execFile)('npm', ['run', 'site'], { cwd: ROOT });
  const [port = 0] = await freePorts('127.0.0.1', 1);
  const vitepress = join(ROOT, 'node_modules/vitepress/bin/vitepress.js');
  const preview = [vitepress, 'preview', join(ROOT, 'docs'), '--port', String(port)];
  server = await ServerChild.start(process.execPath, preview, join(directory, 'site.log'));
  await server.untilReady('the site', () => isListening(port));
  url = `http://127.0.0.1:${port}/`;
  browser = await Chromium.start(directory);
});

afterAll(async () => {
  await Promise.all([browser?.stop(), server?.kill()]);
  await rm(directory, { recursive: true, force: true, maxRetries: 5 });
});

/** Opens a tab and waits until the page responds to clicks. */
async function openPage(): Promise<BrowserPage> {
  const page = await browser.newPage();
  await page.resize(1300, 844);
  await page.open(url);
  await until('the scripts', () => page.evaluate("document.getElementById('app').__vue_app__ !== undefined"));
  return page;
}

/** Clicks an element as soon as it exists. */
async function click(page: BrowserPage, selector: string): Promise<void> {
  await until(selector, () =>
    page.evaluate(`(() => {
      const element = document.querySelector(${JSON.stringify(selector)});
      element?.click();
      return element !== null;
    })()`),
  );
}

async function untilTitleIs(page: BrowserPage, title: string): Promise<void> {
  await until(title, () =>
    page.evaluate(`document.querySelector('h1')?.innerText.startsWith(${JSON.stringify(title)})`),
  );
}

describe('the documentation site', () => {
  it.each([
    { text: 'KMS lost', file: 'emergency-kit', title: 'Prepare for a lost KMS' },
    { text: 'vault_denied', file: 'errors', title: 'Errors and exit codes' },
  ])('finds "$text" without requests to other servers', async ({ text, file, title }) => {
    const page = await openPage();
    await click(page, '.DocSearch-Button');
    await until('the search', () => page.evaluate("document.activeElement.id === 'localsearch-input'"));
    await page.send('Input.insertText', { text });
    await click(page, `.results a[href*="/${file}.html"]`);
    await untilTitleIs(page, title);
    expect(page.errors).toEqual([]);
    // Icons are data URLs in the style sheet.
    const requests = page.requests.filter((request) => !request.startsWith('data:'));
    expect(requests.filter((request) => !request.startsWith(url))).toEqual([]);
  });
});
