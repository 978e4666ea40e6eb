// Checks the GitHub workflows against our security rules, and runs the shell steps of the release workflow on
// this host.

import { execFile } from 'node:child_process';
import { existsSync, globSync, readFileSync } from 'node:fs';
import { cp, mkdir, readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { packChart } from '../../../scripts/package/archive.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { ROOT, readRepositoryFile } from '../../support/repository/root.ts';
import { commandsOf, WORKFLOWS, workflowNamed } from '../../support/repository/workflows.ts';
import { helmBinary } from '../../support/servers/hosts/helm.ts';

const runProgram = promisify(execFile);

const PACKAGE = JSON.parse(readRepositoryFile('package.json')) as {
  readonly version: string;
  readonly scripts: Readonly<Record<string, string>>;
};

const SOURCE_URL = 'https://github.com/Acme/backups/blob/v1.2.3';

const COMMANDS = WORKFLOWS.flatMap((file) =>
  Object.keys(workflowNamed(file).jobs).flatMap((job) =>
    commandsOf(file, job).map(({ run }) => ({ file, run })),
  ),
);

/** Returns the script of the first step in the release's build job whose name contains this text. */
function releaseScript(nameText: string): string {
  const step = commandsOf('release.yaml', 'build').find(({ name }) => name?.includes(nameText));
  return step?.run ?? '';
}

describe('the GitHub workflows', () => {
  it('only run scripts and files that exist', () => {
    const scripts = COMMANDS.flatMap(({ run }) => [...run.matchAll(/\bnpm (?!audit)(?:run )?([\w:]+)/g)]);
    expect(scripts.length).toBeGreaterThan(3);
    expect(scripts.filter(([, name = '']) => PACKAGE.scripts[name] === undefined)).toEqual([]);
    const files = COMMANDS.flatMap(({ run }) => [...run.matchAll(/^[\w.]+\/\S+/gm)]);
    expect(files.filter(([path]) => !existsSync(join(ROOT, path)))).toEqual([]);
  });

  it.each(WORKFLOWS)('have read-only permissions by default: %s', (file) => {
    expect(workflowNamed(file).permissions).toEqual({ contents: 'read' });
  });

  it.each(WORKFLOWS.filter((file) => file !== 'real-bucket.yaml'))('use no secrets: %s', (file) => {
    expect(readRepositoryFile(`.github/workflows/${file}`)).not.toContain('secrets.');
  });

  it('only give the credentials of a real bucket to the step that tests it, in a manual run', () => {
    const { on, jobs, ...settings } = workflowNamed('real-bucket.yaml');
    expect(Object.keys(on)).toEqual(['workflow_dispatch']);
    expect(Object.keys(jobs)).toEqual(['contract']);
    const { steps = [], ...job } = jobs.contract ?? {};
    expect(JSON.stringify([settings, job, steps.slice(0, -1)])).not.toContain('secrets.');
    // GitHub would paste an expression into the script, where an input could run commands.
    expect(steps.filter(({ run }) => run?.includes('${{'))).toEqual([]);
  });

  it.each(WORKFLOWS)("only use GitHub's own actions, pinned by commit: %s", (file) => {
    const actions = Object.values(workflowNamed(file).jobs).flatMap(({ steps = [] }) =>
      steps.flatMap(({ uses }) => uses ?? []),
    );
    expect(actions.filter((action) => !/^actions\/[\w-]+@[0-9a-f]{40}$/.test(action))).toEqual([]);
  });

  it.each(WORKFLOWS)('pin container images by digest: %s', (file) => {
    const images = Object.values(workflowNamed(file).jobs).flatMap(({ container }) => container?.image ?? []);
    expect(images.filter((image) => !/@sha256:[0-9a-f]{64}$/.test(image))).toEqual([]);
  });

  it('build a release without changing the source of the program', () => {
    const commands = ['build', 'image'].flatMap((job) => commandsOf('release.yaml', job));
    expect(commands.filter(({ run }) => /\bsrc\b/.test(run))).toEqual([]);
  });

  it('verify the checksum of everything that they download', () => {
    const downloads = COMMANDS.filter(({ run }) => /\bcurl\b/.test(run));
    expect(downloads.filter(({ run }) => !run.includes('sha256sum --check'))).toEqual([]);
  });

  it('scan the packages that we ship for vulnerabilities', () => {
    expect(commandsOf('nightly.yaml', 'audit')).toMatchObject([{ run: 'npm audit --omit=dev' }]);
  });

  it('run all groups of tests before a release, even those that have not changed', () => {
    expect(workflowNamed('release.yaml').jobs).toMatchObject({
      test: { uses: './.github/workflows/nightly.yaml' },
      publish: { needs: expect.arrayContaining(['test']) },
    });
    expect(commandsOf('nightly.yaml', 'test').map(({ run }) => run)).toEqual(
      expect.arrayContaining(['.ci/run --all', 'npm run test:full']),
    );
  });

  it('release a chart that already names the image', async () => {
    const charts = await scratchDirectory();
    await cp(join(ROOT, 'charts'), charts, { recursive: true });
    const chart = join(charts, 'vault-snapshotd');
    const run = releaseScript('chart');
    const env = {
      ...process.env,
      GITHUB_REPOSITORY: 'Acme/backups',
      GITHUB_REPOSITORY_OWNER: 'Acme',
      GITHUB_REF_NAME: `v${PACKAGE.version}`,
      SOURCE_URL,
    };
    await runProgram('bash', ['-e', '-c', run], { cwd: chart, env });

    const image = `ghcr.io/acme/vault-snapshotd:${PACKAGE.version}`;
    const archive = join(charts, 'chart.tgz');
    await writeFile(archive, packChart(charts, 0));
    const values = ['config.local_storage.path=/snapshots', 'prometheusRule.enabled=true'];
    const { stdout } = await runProgram(await helmBinary(), ['template', archive, '--set', values.join()]);
    expect(stdout).toContain('alert: VaultSnapshot');
    expect(stdout).toContain(`image: ${image}\n`);

    const metadata = parse(readFileSync(join(chart, 'Chart.yaml'), 'utf8'));
    expect(metadata).toMatchObject({ version: PACKAGE.version, appVersion: PACKAGE.version });
    expect(metadata.home).toBe('https://github.com/Acme/backups');
    expect(parse(metadata.annotations['artifacthub.io/images'])).toEqual([
      { name: 'vault-snapshotd', image },
    ]);
    expect(parse(metadata.annotations['artifacthub.io/links'])).toHaveLength(3);

    const readme = readFileSync(join(chart, 'README.md'), 'utf8');
    expect(readme).toContain(`oci://ghcr.io/acme/charts/vault-snapshotd --version ${PACKAGE.version} `);
    expect(readme).toContain(`(${SOURCE_URL}/docs/kubernetes.md)`);
    expect(readme).not.toContain('REGISTRY');
  });

  it('link the alerts of a release to public pages', async () => {
    const copy = await scratchDirectory();
    for (const folder of ['charts', 'packaging'])
      await cp(join(ROOT, folder), join(copy, folder), { recursive: true });
    const run = releaseScript('alerts');
    const env = { ...process.env, SOURCE_URL };
    await runProgram('bash', ['-e', '-c', run], { cwd: copy, env });

    const url = `${SOURCE_URL}/docs/troubleshooting.md#snapshots-are-missing`;
    for (const file of ['charts/vault-snapshotd/alerts.yaml', 'packaging/monitoring/alerts.yaml'])
      expect(await readFile(join(copy, file), 'utf8')).toContain(`runbook_url: ${url}\n`);

    const script = `import { WEBHOOK_FORMATS } from './src/monitoring/alerts/webhook-formats.ts';
const alert = { kind: 'new', topic: 'missing', message: '', since: 0, fix: '', cluster: 'shop', id: '' };
const message = { node: 'vault-1', firing: [alert], resolved: [] };
console.log(JSON.stringify(Object.values(WEBHOOK_FORMATS).map((render) => JSON.parse(render(message)[0]))));`;
    // The build defines this constant in the bundle. The sources run without a build here, so define it
    // first.
    const define = `data:text/javascript,globalThis.__SOURCE_URL__ = '${SOURCE_URL}'`;
    const args = ['--import', define, '--input-type=module', '--eval', script];
    const { stdout } = await runProgram(process.execPath, args, { cwd: ROOT });
    const [json, teams, pagerduty] = JSON.parse(stdout);
    expect(json.firing).toMatchObject([{ guide: url }]);
    expect(JSON.stringify(teams)).toContain(`{"type":"Action.OpenUrl","url":"${url}"}`);
    expect(pagerduty.links).toMatchObject([{ href: url }]);
  });

  it.each([
    { npm: 'official', result: 'fulfilled' },
    { npm: 'changed', result: 'rejected' },
  ])('compare the Node from npm with the one from nodejs.org: $npm', async ({ npm, result }) => {
    const programs = await scratchDirectory();
    // The fake `curl` downloads a Node binary that contains "official". The fake `npm` packs one that
    // contains the value of `npm`.
    const fakeCurl = `#!/bin/sh
for url; do case $url in *.tar.gz) echo "$url"; folder=$(basename "$url" .tar.gz) ;; esac; done
mkdir -p "$folder/bin"
echo official >"$folder/bin/node"
tar -czf "$folder.tar.gz" "$folder"
rm -r "$folder"
sha256sum "$folder.tar.gz" >SHASUMS256.txt
`;
    const fakeNpm = `#!/bin/sh\nmkdir -p package/bin\necho ${npm} >package/bin/node\ntar -cf node.tgz package\necho node.tgz\n`;
    await writeFile(join(programs, 'curl'), fakeCurl, { mode: 0o755 });
    await writeFile(join(programs, 'npm'), fakeNpm, { mode: 0o755 });

    const run = releaseScript('nodejs.org');
    const env = { ...process.env, PATH: `${programs}:${process.env.PATH}`, TMPDIR: programs };
    const comparing = runProgram('bash', ['--norc', '-eo', 'pipefail', '-c', run], {
      cwd: ROOT,
      env,
    });
    const [{ status }] = await Promise.allSettled([comparing]);
    expect(status).toBe(result);
    const { stdout } = await comparing.catch((error) => error);
    const { node } = process.versions;
    expect(stdout).toContain(`https://nodejs.org/dist/v${node}/node-v${node}-linux-x64.tar.gz\n`);
  });

  it('describe a release with its part of the changelog, with each paragraph on one line', async () => {
    const directory = await scratchDirectory();
    const packages = join(directory, 'packages');
    await mkdir(packages);
    const changes = [
      '## 1.2.4 (2027-02-01)\nlater',
      '## 1.2.3 (2027-01-01)\n[here](docs/a.md#b),\n[there](https://a.test)\n\n- a\n  b\n1. c\n\n### d\n\ne',
    ];
    await writeFile(
      join(directory, 'CHANGELOG.md'),
      `# Changelog\n${changes.join('\n')}\n## 1.2.2\nearlier\n`,
    );
    // The fake `gh` prints the release notes that it gets on its standard input.
    await writeFile(join(packages, 'gh'), '#!/bin/sh\ncat\n', { mode: 0o755 });

    const { run = '' } = commandsOf('release.yaml', 'publish').at(-1)!;
    const env = {
      PATH: `${packages}:${process.env.PATH}`,
      GITHUB_REPOSITORY: 'Acme/backups',
      GITHUB_REF_NAME: 'v1.2.3',
    };
    const { stdout } = await runProgram('bash', ['--norc', '-eo', 'pipefail', '-c', run], {
      cwd: packages,
      env,
    });
    const url = 'https://github.com/Acme/backups/blob/v1.2.3/docs/a.md#b';
    expect(stdout).toBe(`[here](${url}), [there](https://a.test)\n\n- a b\n1. c\n\n### d\n\ne\n`);
  });

  it("reject a tag that does not match the program's version", async () => {
    const run = releaseScript('tag');
    const checkTag = (tag: string) =>
      runProgram('bash', ['-e', '-c', run], {
        cwd: ROOT,
        env: { ...process.env, GITHUB_REF_NAME: tag },
      });
    await checkTag(`v${PACKAGE.version}`);
    await expect(checkTag('v0.0.0')).rejects.toMatchObject({ code: 1 });
  });
});

describe('Dependabot', () => {
  it('updates all Python packages of the tests, except for the old OpenBao of the upgrade test', () => {
    const { updates } = parse(readRepositoryFile('.github/dependabot.yml')) as {
      readonly updates: readonly { readonly directories?: readonly string[] }[];
    };
    const files = globSync('test/support/servers/python/*/requirements.txt', { cwd: ROOT });
    const expected = files
      .map((file) => `/${dirname(file)}`)
      .filter((path) => !path.endsWith('/openbao-2.6'));
    expect(updates.flatMap(({ directories = [] }) => directories)).toEqual(expected.sort());
  });
});
