// Builds the documentation site, serves it with VitePress, and tests its search and layout in a real Chromium.

import { execFile } from 'node:child_process';
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { ServerChild } from '../../support/helpers/child.ts';
import { freePorts, isListening } from '../../support/helpers/ports.ts';
import { until } from '../../support/helpers/wait.ts';
import { ROOT } from '../../support/repository/root.ts';
import { type BrowserPage, Chromium } from '../../support/servers/chromium.ts';

const PHONE = 390;
const TABLET = 768;
const LAPTOP = 1366;
const HEIGHT = 768;
const REPOSITORY_URL = 'https://git.test/acme/backups';

let directory: string;
let browser: Chromium;
let server: ServerChild;
let url: string;

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'snap-site-'));
  const env = { ...process.env, SOURCE_URL: `${REPOSITORY_URL}/blob/main` };
  await promisify(execFile)('npm', ['run', 'site'], { cwd: ROOT, env });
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

/** Goes to a page of the site, and waits until it responds to clicks. */
async function visit(page: BrowserPage, path: string): Promise<void> {
  await page.resize(LAPTOP, HEIGHT);
  await page.open(url + path);
  await until('the scripts', () => page.evaluate("document.getElementById('app').__vue_app__ !== undefined"));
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

/** Searches, and returns the paths of the results, the best one first. */
async function search(page: BrowserPage, text: string): Promise<string[]> {
  // The first page would keep the browser busy with its animation.
  await visit(page, 'docs/');
  await click(page, '.DocSearch-Button');
  await until('the search', () => page.evaluate("document.activeElement.id === 'localsearch-input'"));
  await page.send('Input.insertText', { text });
  await until('the results', () => page.evaluate("document.querySelector('.results a') !== null"));
  return page.evaluate("[...document.querySelectorAll('.results a')].map((link) => link.pathname)");
}

/** Lists the elements that reach beyond the screen, or that hide or scroll a part of their content. */
function cutOff(page: BrowserPage, selector: string, width: number): Promise<string[]> {
  return page.evaluate(`document.fonts.ready.then(() =>
    [...document.querySelectorAll(${JSON.stringify(selector)})]
      .filter((element) => {
        const box = element.getBoundingClientRect();
        const scrolls = element.scrollWidth > element.clientWidth + 1;
        const clips = scrolls && getComputedStyle(element).overflowX !== 'visible';
        const right = box.left + Math.max(box.width, element.scrollWidth);
        return box.width > 0 && (clips || right > ${width} + 1);
      })
      .map((element) => element.tagName + ' ' + element.textContent.slice(0, 60)))`);
}

describe('the search of the documentation site', () => {
  it.each([
    { text: 'getting started', file: 'getting-started' },
    { text: 'backup', file: 'getting-started' },
    { text: 'back up', file: 'getting-started' },
    { text: 'restore', file: 'restore' },
    { text: 'disaster recovery', file: 'disaster-recovery' },
    { text: 'managed identity', file: 'azure' },
    { text: 'KMS lost', file: 'lost-kms' },
    { text: 'a snapshot is damaged', file: 'troubleshooting' },
    { text: 'mass deletion in Vault', file: 'troubleshooting' },
  ])('finds $file first for "$text"', async ({ text, file }) => {
    const [first] = await search(await browser.newPage(), text);
    expect(first).toBe(`/docs/${file}.html`);
  });

  it('leads to an error code without requests to other servers', async () => {
    const page = await browser.newPage();
    await search(page, 'vault_denied');
    await click(page, '.results a[href*="/errors.html"]');
    await until('the page', () =>
      page.evaluate("document.querySelector('h1')?.innerText.startsWith('Errors and exit codes')"),
    );
    expect(page.errors).toEqual([]);
    // Icons are data URLs in the style sheet.
    const requests = page.requests.filter((request) => !request.startsWith('data:'));
    expect(requests.filter((request) => !request.startsWith(url))).toEqual([]);
  });
});

describe('the layout of the documentation site', () => {
  it('cuts nothing off on any page, on a laptop or a phone', async () => {
    const files = await readdir(join(ROOT, 'docs/.vitepress/dist'), { recursive: true });
    const paths = files.filter((file) => file.endsWith('.html') && file !== '404.html');
    expect(paths).toContain('docs/config.html');
    const page = await browser.newPage();
    // The pages are rendered in advance, and load much faster without their scripts.
    await page.send('Network.setBlockedURLs', { urls: ['*.js'] });
    const problems: string[] = [];
    for (const path of paths) {
      await page.open(url + path);
      for (const width of [LAPTOP, PHONE]) {
        await page.resize(width, HEIGHT);
        const elements = await cutOff(page, '.vp-doc, .vp-doc *, .pager-link', width);
        problems.push(...elements.map((element) => `${path} at ${width}: ${element}`));
      }
    }
    expect(problems).toEqual([]);
  });

  it.each([PHONE, TABLET, LAPTOP])('fits the top navigation into %i pixels', async (width) => {
    const page = await browser.newPage();
    await page.resize(width, HEIGHT);
    await page.open(`${url}docs/`);
    expect(await cutOff(page, '.VPNavBar :is(a, button)', width)).toEqual([]);
  });

  it('links to the repository, and shows a warning in a box', async () => {
    const page = await browser.newPage();
    await visit(page, 'docs/lost-kms.html');
    expect(await page.evaluate("document.querySelector('.VPSocialLink').href")).toBe(REPOSITORY_URL);
    const warning = await page.evaluate("document.querySelector('.custom-block.warning').innerText");
    expect(warning).toMatch(/^WARNING\s+Do not restart/);
  });

  it('shows the current page in the sidebar, and links to its neighbors', async () => {
    const page = await browser.newPage();
    await visit(page, 'docs/recovery-questions.html');
    const textsOf = (selector: string) =>
      page.evaluate(`[...document.querySelectorAll('${selector}')].map((element) => element.textContent)`);
    await expect.poll(() => textsOf('.VPSidebarItem.level-0:not(.collapsed) h2')).toEqual(['Recover']);
    expect(await textsOf('.VPSidebar h2')).toEqual([
      'Start',
      'Store',
      'Operate',
      'Recover',
      'Background',
      'Reference',
      'Contribute',
    ]);
    const bottom = "document.querySelector('.VPSidebarItem.is-active').getBoundingClientRect().bottom";
    expect(await page.evaluate(bottom)).toBeLessThan(HEIGHT);
    expect(await textsOf('.pager-link .title')).toEqual(['Prepare and drill', 'Security']);
    expect(await cutOff(page, '.VPSidebar .text, .outline-link', LAPTOP)).toEqual([]);
  });
});
