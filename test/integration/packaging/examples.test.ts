// Checks the files in `examples/` and the Helm values in the Kubernetes guide: their syntax, their commands,
// the configuration that a real `helm` renders from them, and their cloud permissions.

import { execFile } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { dirname, join, normalize } from 'node:path';
import { promisify } from 'node:util';
import { beforeAll, describe, expect, it } from 'vitest';
import { parseAllDocuments } from 'yaml';
import { writeAndLoad } from '../../support/configuration/load-files.ts';
import { runCommand } from '../../support/fixtures/cli-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { documentedValues } from '../../support/repository/kubernetes-guide.ts';
import { ROOT, readRepositoryFile } from '../../support/repository/root.ts';
import { helmBinary } from '../../support/servers/hosts/helm.ts';

const FOLDER = join(ROOT, 'examples');
const INDEX = 'README.md';
const CHART = join(ROOT, 'charts/vault-snapshotd');

const FILES = readdirSync(FOLDER, { recursive: true, withFileTypes: true })
  .filter((entry) => entry.isFile() && entry.name !== INDEX)
  .map((entry) => join(entry.parentPath, entry.name).slice(FOLDER.length + 1))
  .sort();

function readExample(path: string): string {
  return readFileSync(join(FOLDER, path), 'utf8');
}

/** Parses all documents in a YAML file of the examples. It throws if there is a syntax error. */
function parseExample<Content>(path: string): readonly Content[] {
  return parseAllDocuments(readExample(path)).map((document) => {
    if (document.errors[0] !== undefined) throw document.errors[0];
    return document.toJS() as Content;
  });
}

interface Release {
  readonly name: string;
  readonly chart: string;
  readonly values: readonly object[];
}

type DestinationSettings = Readonly<Record<string, string>>;

interface Values {
  readonly config: Readonly<
    Record<'aws_storage' | 'google_storage' | 'azure_storage', DestinationSettings | undefined>
  >;
  readonly serviceAccount?: { readonly name?: string };
}

interface CloudFormationRole {
  readonly Resources: {
    readonly Role: {
      readonly Properties: { readonly Policies: readonly [{ readonly PolicyDocument: object }] };
    };
  };
}

const GUIDE = 'docs/kubernetes.md';
const HELMFILE = 'helmfile/helmfile.yaml';
const RELEASES = parseExample<{ readonly releases: readonly Release[] }>(HELMFILE).flatMap(
  ({ releases }) => releases,
);

interface ExternalSecret {
  readonly spec: {
    readonly target: { readonly name: string };
    readonly data: readonly { readonly secretKey: string }[];
  };
}

interface ValuesWithSecret {
  readonly config: { readonly aws_storage: Readonly<Record<string, unknown>> };
  readonly extraVolumes: unknown;
  readonly extraVolumeMounts: readonly [{ readonly mountPath: string }];
}

/** These are all documented ways to install the chart, each with the contents of its values files. */
const INSTALLATIONS = [
  ...FILES.filter((path) => path.endsWith('/values.yaml')).map((path) => ({
    what: path,
    values: parseExample<object>(path),
  })),
  ...[...documentedValues()].map(([name, values]) => ({ what: `${name} in ${GUIDE}`, values: [values] })),
  ...RELEASES.map(({ name, values }) => ({ what: `${name} in ${HELMFILE}`, values })),
];

/**
 * These are all lines in the examples that run `vault-snapshotd`, even in comments. `line` has the arguments.
 */
const COMMANDS = FILES.flatMap((path) =>
  [...readExample(path).matchAll(/^[\s#-]*(?:sudo --preserve-env )?(?:\.\/)?vault-snapshotd (.*)$/gm)].map(
    ([, line = '']) => ({ path, line }),
  ),
);

describe('the examples', () => {
  it.each(FILES)('start with a short comment and have no syntax errors: %s', async (path) => {
    expect(/^(#.*\n)+/.exec(readExample(path))?.[0].trimEnd().split('\n').length).toBeLessThanOrEqual(3);
    if (path.endsWith('.sh')) await promisify(execFile)('sh', ['-n', join(FOLDER, path)]);
    // The `.tf` files are validated in opentofu.nightly.test.ts.
    else if (!path.endsWith('.tf')) expect(parseExample(path)).not.toContain(null);
  });

  it('are all linked from README.md, which has no broken links', () => {
    const linked = [...readExample(INDEX).matchAll(/\]\(([^)]+)\)/g)]
      .map(([, target = '']) => target)
      .filter((target) => !target.startsWith('../'));
    expect([...new Set(linked)].sort()).toEqual(FILES);
  });

  it.each(COMMANDS)('only use valid commands and flags: $line', async ({ line }) => {
    // One example names a server binary, which must exist. Any program will do.
    const localLine = line.replace('/opt/vault-next/vault', process.execPath);
    const words = [...localLine.matchAll(/"([^"]*)"|(\S+)/g)].map(
      ([, quoted, plain = '']) => quoted ?? plain,
    );
    // Exit code 78 shows that the flags were accepted, and that only the configuration file is missing.
    expect(await runCommand(words)).toMatchObject({
      code: 78,
      stderr: expect.stringContaining('no such file'),
    });
  });

  it('include a valid recovery.json for drills in CI', async () => {
    const [, text = ''] =
      /recovery\.json <<'END'\n([\s\S]*?)\n *END\n/.exec(readExample('ci/github.yaml')) ?? [];
    expect(await writeAndLoad(text)).toMatchObject({
      ignored: [],
      values: { addr: 'https://vault.example.com:8200' },
    });
  });
});

describe('the Helm examples', () => {
  let helm: string;

  beforeAll(async () => {
    helm = await helmBinary();
  });

  it.each(INSTALLATIONS)('generate a valid configuration: $what', async ({ values }) => {
    const directory = await scratchDirectory();
    const files = values.map((_, index) => join(directory, `${index}.json`));
    await Promise.all(files.map((file, index) => writeFile(file, JSON.stringify(values[index]))));
    const { stdout } = await promisify(execFile)(helm, [
      'template',
      'vault-snapshotd',
      CHART,
      ...files.flatMap((file) => ['--values', file]),
    ]);
    const manifests = parseAllDocuments(stdout).map(
      (document) =>
        document.toJS() as { readonly kind: string; readonly stringData?: Record<string, string> },
    );
    const text = manifests.find(({ kind }) => kind === 'Secret')?.stringData?.['snapshot.json'] ?? '';
    const loaded = await writeAndLoad(text, { env: { PING_ADDRESS: 'https://ping.test/1' } });
    expect(loaded).toMatchObject({ ignored: [], destinations: [{}] });
  });

  it('mount every key that the ExternalSecret creates', () => {
    const [{ spec } = expect.fail()] = parseExample<ExternalSecret>('secrets/external-secret.yaml');
    const [values = expect.fail()] = parseExample<ValuesWithSecret>('secrets/values.yaml');
    expect(values.extraVolumes).toMatchObject([{ secret: { secretName: spec.target.name } }]);
    const [{ mountPath }] = values.extraVolumeMounts;
    expect(spec.data).not.toEqual([]);
    for (const { secretKey } of spec.data)
      expect(values.config.aws_storage[secretKey]).toEqual({ file: `${mountPath}/${secretKey}` });
  });

  it("use this repository's chart in the helmfile", () => {
    expect(new Set(RELEASES.map(({ chart }) => normalize(join(FOLDER, dirname(HELMFILE), chart))))).toEqual(
      new Set([CHART]),
    );
  });
});

describe('the permissions in the examples', () => {
  const awsCases = ['eks-irsa', 'eks-pod-identity'].flatMap((folder) =>
    [`identity/${folder}/values.yaml`, ...documentedValues().keys()].map((values) => ({
      values,
      role: `identity/${folder}/role.yaml`,
    })),
  );
  it.each([
    ...awsCases,
    { values: 'identity/gke/values.yaml', role: 'identity/gke/role.sh' },
    { values: 'identity/aks/values.yaml', role: 'identity/aks/role.sh' },
  ])('in $role are for the bucket and service account in $values', ({ values, role }) => {
    const { config, serviceAccount } = (documentedValues().get(values) ?? parseExample(values)[0]) as Values;
    const { aws_storage: s3, google_storage: gcs, azure_storage: azure } = config;
    const bucketNames: (string | undefined)[] = [];
    if (s3) bucketNames.push(`${s3.s3_bucket}/${s3.s3_key_prefix}/*`);
    if (gcs) bucketNames.push(gcs.bucket);
    if (azure) bucketNames.push(azure.account_name, azure.container_name);
    expect(bucketNames).not.toEqual([]);
    // Releases with other names reuse the daemon's service account.
    const accountName = serviceAccount?.name ?? 'vault-snapshotd';
    for (const name of [...bucketNames, accountName]) {
      expect(name).toBeTruthy();
      expect(readExample(role)).toContain(name);
    }
  });

  it.each([
    'identity/eks-irsa/role.yaml',
    'identity/eks-pod-identity/role.yaml',
  ])('match docs/policies/s3-daemon.json: %s', (path) => {
    const documented = JSON.parse(readRepositoryFile('docs/policies/s3-daemon.json')) as object;
    expect(
      parseExample<CloudFormationRole>(path)[0]?.Resources.Role.Properties.Policies[0].PolicyDocument,
    ).toEqual(documented);
  });

  it('match docs/providers.md for Google Cloud and Azure', () => {
    const permissions = /--permissions=\S+/;
    expect(permissions.exec(readExample('identity/gke/role.sh'))?.[0]).toBe(
      permissions.exec(readRepositoryFile('docs/providers.md'))?.[0],
    );
    const actions = [...readExample('identity/aks/role.sh').matchAll(/\$(blobs\/\w+)/g)].map(
      ([, action = '']) => `\`${action}\``,
    );
    const unwrappedPage = readRepositoryFile('docs/providers.md').replaceAll(/\s+/g, ' ');
    expect(unwrappedPage).toContain(
      `data actions on the container: ${actions.slice(0, 2).join(', ')} and ${actions[2]}`,
    );
  });
});
