import { expect, it } from 'vitest';
import { readRepositoryFile } from '../../support/repository/root.ts';

const { version } = JSON.parse(readRepositoryFile('package.json')) as { readonly version: string };

it.each([
  { path: 'package-lock.json', pattern: /"name": "vault-snapshotd",\s+"version": "(.*)"/g, places: 2 },
  { path: 'charts/vault-snapshotd/Chart.yaml', pattern: /^(?:version|appVersion): (.*)$/gm, places: 2 },
  { path: 'charts/vault-snapshotd/README.md', pattern: /vault-snapshotd:(\d[\d.]*)/g, places: 2 },
  { path: 'docs/installing.md', pattern: /vault-snapshotd:(\d[\d.]*)/g, places: 3 },
  { path: 'docs/kubernetes.md', pattern: /vault-snapshotd:(\d[\d.]*)/g, places: 2 },
  { path: '.github/ISSUE_TEMPLATE/bug.yaml', pattern: /vault-snapshotd (\d[^,]*),/g, places: 1 },
])('is the same in $path as in package.json', ({ path, pattern, places }) => {
  const found = [...readRepositoryFile(path).matchAll(pattern)].map(([, each]) => each);
  expect(found).toEqual(Array(places).fill(version));
});

it('has release notes with a date', () => {
  const dates = [...readRepositoryFile('CHANGELOG.md').matchAll(/^## (\S+) \((\d{4}-\d\d-\d\d)\)$/gm)];
  expect(dates.map(([, each]) => each)).toContain(version);
});
