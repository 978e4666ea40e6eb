// docs/features.md lists what this project must always do. These tests fail if a capability, its page or its test disappears.
// `docs-links.test.ts` checks that each linked page and section exists.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { NPM_TEST_FOLDERS } from '../../../scripts/test-levels.ts';
import { ROOT } from '../../support/repository/root.ts';

/** Users rely on each of these. You can add to this list, but never remove anything from it. */
const REQUIRED = {
  'The promise': [
    'A snapshot is verified before it becomes visible',
    'An alert if a snapshot is overdue or missing',
    'A destination never slows down Vault',
    "A newer server doesn't stop backups",
    'Retention never deletes the latest verified snapshot',
    'No secret reaches a disk or a log',
  ],
  Daemon: [
    'Reads `/etc/vault.d/snapshot.json`',
    'Runs on every node, and takes snapshots on the leader',
    "Compares the host's IP addresses with the leader's",
    'An interval',
    'A cron expression',
    'Runs never overlap at a destination',
    '`--once`',
    'systemd',
    'journald',
    'The configuration of the Lucretius agent',
    'The object names of the Lucretius agent',
    'The log lines of the Lucretius agent',
    'OpenBao',
  ],
  'Auth methods': ['AppRole, with renewal', 'A token file, with renewal', 'Kubernetes', 'TLS'],
  Destinations: [
    'A local directory',
    'S3 and compatible services',
    'Google Cloud Storage',
    'Azure',
    'SFTP',
    'FTPS',
    'restic',
    'rustic, with a hot and a cold repository',
    'Several destinations at once',
    'Retention',
    'A static name',
    'An alias for the latest snapshot',
    'Server-side encryption',
    'Encryption with age',
    'Signatures',
  ],
  Secrets: [
    'From files',
    'From systemd',
    'From the environment',
    'From `.env` files',
    'From AWS Secrets Manager',
    'From Infisical',
  ],
  'Many clusters': ['In parallel', 'Each with its own schedule', 'Each with its own prefix or bucket'],
  Monitoring: [
    'Alerts',
    'Heartbeats',
    'Metrics',
    'A watcher that reports failed backups',
    'A watcher that reports missing backups',
    'A watcher that reports a changed encryption key',
  ],
  Recovery: [
    'Restore',
    'Scheduled restore drills',
    'A drill fails if a timestamp in Vault is too old',
    'A drill checks that the timestamp in Vault belongs to the snapshot',
    '`verify --max-age` fails if the latest snapshot is too old',
    'A drill generates a root token from the keys',
    'Records for auditors',
    'Bootstrap of an empty cluster',
    'Bootstrap when a pod starts',
    'Single secrets',
    'Disabled engines',
    'Emergency kits',
    'A second site with OpenBao',
  ],
  Kubernetes: [
    'A chart with a Deployment',
    'A chart with a sidecar',
    'A chart with a CronJob',
    'Pod identities',
    'External Secrets',
  ],
  'restic keys': [
    'A Vault plugin issues short-lived repository passwords',
    'The plugin rotates the root password',
  ],
  Packages: [
    '`node-vault` creates the requests to Vault',
    '`@aws-sdk/client-s3` talks to S3',
    '`@google-cloud/storage` talks to Google Cloud Storage',
    '`@azure/storage-blob` talks to Azure',
    '`croner` evaluates cron expressions',
    '`convict` validates the configuration, with defaults and environment variables',
    '`pino` writes the log',
    '`vitest` runs the tests',
  ],
};

interface Capability {
  readonly area: string;
  readonly name: string;
  readonly page: string;
  /** The links to its tests. */
  readonly tests: readonly string[];
}

const PAGE = readFileSync(join(ROOT, 'docs/features.md'), 'utf8');

/** Each section of the page is an area with one table. */
function readCapabilities(): readonly Capability[] {
  const [, ...sections] = PAGE.split(/^## /m);
  return sections.flatMap((section) => {
    const [area = '', ...lines] = section.split('\n');
    const [_header, _separator, ...rows] = lines.filter((line) => line.startsWith('|'));
    return rows.map((row) => {
      const [capability = '', page = '', tests = ''] = row.slice(2, -2).split(' | ');
      // A note, such as "Experimental", can follow the name on a second line.
      const [name = ''] = capability.split('<br>');
      return { area, name, page, tests: tests.split('<br>') };
    });
  });
}

function parseTestLink(link: string): { readonly title: string; readonly file: string } {
  const [, title = '', file = ''] = /^\[(.+)\]\(\.\.\/(test\/.+\.test\.ts)\)$/.exec(link) ?? [];
  expect(file, `not a link to a test: ${link}`).not.toBe('');
  return { title, file };
}

/** Matches what `it.each` replaces in a title, such as `%s` or `$name`. */
const PLACEHOLDER = /%[sdij]|\$[a-z]\w*/;

/**
 * A title is the first argument of a call. The same text elsewhere, such as in a table, does not count. The page
 * fills in the placeholders of a title with its own words.
 */
function hasTitle(source: string, title: string): boolean {
  return [...source.matchAll(/\(\s*(['"`])((?:(?!\1).)+)\1,/g)].some(([, , template = '']) => {
    // A template without a word of its own would match any title.
    const parts = template.split(PLACEHOLDER);
    if (!parts.some((part) => /\w/.test(part))) return false;
    const escaped = parts.map((part) => part.replaceAll(/\W/g, '\\$&'));
    return new RegExp(`^${escaped.join('.+')}$`).test(title);
  });
}

const CAPABILITIES = readCapabilities();

describe('docs/features.md', () => {
  it.each(Object.entries(REQUIRED))('lists every required capability: %s', (area, required) => {
    const listed = CAPABILITIES.filter((capability) => capability.area === area).map(({ name }) => name);
    expect(listed).toEqual(expect.arrayContaining(required));
  });

  it.each(CAPABILITIES)('links to a page and to existing tests: $name', ({ page, tests }) => {
    expect(page).toMatch(/^\[.+\]\([\w./-]+\.md(#[\w-]+)?\)$/);
    for (const { title, file } of tests.map(parseTestLink)) {
      const source = readFileSync(join(ROOT, file), 'utf8');
      expect(title).not.toMatch(PLACEHOLDER);
      expect(hasTitle(source, title), `${file} has no test or suite named "${title}"`).toBe(true);
      expect(source, `${file} skips a test`).not.toMatch(/\.(skip|todo)\b/);
    }
  });

  const promises = CAPABILITIES.filter(({ area }) => area === 'The promise');
  it.each(promises)('links to a test that "npm test" runs: $name', ({ tests }) => {
    const files = tests.map((link) => parseTestLink(link).file);
    const inFolders = files.filter((file) => NPM_TEST_FOLDERS.some((folder) => file.startsWith(folder)));
    expect(inFolders.filter((file) => !/\.(slow|nightly)\.test\.ts$/.test(file))).not.toEqual([]);
  });
});
