// Finds the sample configurations for S3 in the repository, and the policies that belong to them.

import { existsSync, globSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { parse, parseAllDocuments, visit } from 'yaml';
import type { Settings } from '../fixtures/program-fixture.ts';
import { ROOT } from './root.ts';

const SAMPLE_FILES = ['README.md', 'config.example.json', 'docs/**/*.md', 'examples/**/*.{md,json,yaml}'];
const OPENTOFU_FILE = 'examples/opentofu/main.tf';
/** Matches `aws_storage` in JSON or YAML: its line, the lines that are indented further, and a closing bracket. */
const DESTINATION = /^( *)(?:\{.*)?"?aws_storage"?:.*(?:\n\1 .*)*(?:\n\1[}\]])?/gm;

export interface PolicyStatement {
  readonly Action: string | readonly string[];
}

export interface S3Sample {
  readonly path: string;
  readonly destination: Settings;
  /** The permissions of the daemon. */
  readonly writerPolicy: readonly PolicyStatement[];
  /** The permissions of a drill, a watcher or a restore. */
  readonly readerPolicy: readonly PolicyStatement[];
}

export function findS3Samples(): S3Sample[] {
  const paths = globSync(SAMPLE_FILES, { cwd: ROOT }).sort();
  return [...paths.flatMap((path) => s3SamplesIn(path, read(path))), readOpenTofuSample()];
}

/** A sample has the policies of the roles in its directory, or else those in docs/policies. */
export function s3SamplesIn(path: string, text: string): S3Sample[] {
  const destinations = [...text.matchAll(DESTINATION)].flatMap<Settings>(([block, indent]) => {
    return parse(block.replaceAll(new RegExp(`^${indent}`, 'gm'), '').replace(/,$/, '')).aws_storage;
  });
  return destinations.map((destination) => ({
    path,
    destination,
    writerPolicy:
      readRole(join(dirname(path), 'role.yaml')) ??
      readPolicy(destination.write_only ? 'write-only' : 'daemon'),
    readerPolicy: readRole(join(dirname(path), 'drill-role.yaml')) ?? readPolicy('read-only'),
  }));
}

function readPolicy(name: string): PolicyStatement[] {
  return JSON.parse(read(`docs/policies/s3-${name}.json`)).Statement;
}

/** Returns the statements about S3. CloudFormation has them as YAML, and Crossplane in a string with JSON. */
function readRole(path: string): PolicyStatement[] | undefined {
  if (!existsSync(join(ROOT, path))) return undefined;
  const statements: PolicyStatement[] = [];
  for (const document of parseAllDocuments(read(path)))
    visit(document, {
      Map(_, node) {
        if (node.has('Statement')) statements.push(...node.toJSON().Statement);
      },
      Scalar(_, { value }) {
        if (String(value).includes('arn:aws:s3') && String(value).startsWith('{'))
          statements.push(...JSON.parse(String(value)).Statement);
      },
    });
  return statements.filter(({ Action }) => String(Action).startsWith('s3:'));
}

/** The module has no configuration, so its policy must work with the default prefix. */
function readOpenTofuSample(): S3Sample {
  const text = read(OPENTOFU_FILE);
  const localOf = (name: string) => new RegExp(`^  ${name} += "(.*)"`, 'm').exec(text)?.[1] ?? '';
  const [, hcl = ''] = /^ {2}permissions = (\{.*?^ {2}\})/ms.exec(text) ?? [];
  const yaml = hcl
    .replaceAll(/\$\{local\.(\w+)\}/g, (_, name: string) => localOf(name))
    .replaceAll(/ += /g, ': ')
    .replaceAll(/(["}\]])\n/g, '$1,\n');
  return {
    path: OPENTOFU_FILE,
    destination: { s3_bucket: localOf('bucket') },
    writerPolicy: parse(yaml).Statement,
    readerPolicy: readPolicy('read-only'),
  };
}

function read(path: string): string {
  return readFileSync(join(ROOT, path), 'utf8');
}
