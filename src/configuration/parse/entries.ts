// Parses the text of a JSON or YAML file into *entries*. Unlike a plain object, an entry knows its file and
// line, which error messages need. The YAML parser reads both formats.

import {
  type ErrorCode,
  isMap,
  isNode,
  isPair,
  isScalar,
  isSeq,
  LineCounter,
  parseDocument,
  visit,
  type YAMLError,
} from 'yaml';
import { isRecord } from '../../base/fields.ts';
import { linkTo } from '../../base/version.ts';
import { SnapshotError } from '../../errors.ts';

export interface Entry {
  /**
   * The key in lower case, because the keys of the Lucretius agent are not case-sensitive. For an item of a
   * list, this is its index.
   */
  readonly key: string;
  /** The path of the file, or `PROCESS_ENVIRONMENT`. */
  readonly file: string;
  readonly line: number;
  /** The name of the variable that has set the key. Such an entry has no line. */
  readonly variable?: string;
  readonly value: unknown;
  /** The nested entries, if the value is an object or a list. */
  readonly entries: readonly Entry[];
  /** If the key is set more than once, the line of the previous occurrence. */
  readonly earlier?: number;
}

/** Stands in for the path of a file, if a setting comes from a variable of the process. */
export const PROCESS_ENVIRONMENT = 'environment';

const QUOTE_ASTERISK = 'a value that begins with "*" needs quotes';
const WRONG_INDENTATION = 'wrong indentation';
type Explanations = Partial<Record<ErrorCode, string>>;
const YAML_ERRORS: Explanations = {
  BAD_ALIAS: QUOTE_ASTERISK,
  BAD_INDENT: WRONG_INDENTATION,
  BLOCK_AS_IMPLICIT_KEY: 'a value that contains ": " needs quotes',
  MULTILINE_IMPLICIT_KEY: 'missing ": " after a key',
};
const JSON_ERRORS: Explanations = { BAD_ALIAS: QUOTE_ASTERISK, MULTILINE_IMPLICIT_KEY: 'missing comma' };

/**
 * Returns the top-level entries of a file. Throws if it has a syntax error or is meant for another program.
 * With `ignoresSyntaxErrors`, it returns whatever part can be parsed instead.
 */
export function parseEntries(
  text: string,
  path: string,
  { ignoresSyntaxErrors = false } = {},
): readonly Entry[] {
  const lines = new LineCounter();
  const document = parseDocument(text, { lineCounter: lines, prettyErrors: false, uniqueKeys: false });
  const lineOf = (node: unknown) => lines.linePos((isNode(node) && node.range?.[0]) || 0).line;
  if (ignoresSyntaxErrors) return isMap(document.contents) ? entriesIn(document.contents) : [];

  const errorAt = (line: number, message: string) => invalidConfiguration([`${path}:${line}: ${message}`]);

  // Only the first error is reported, because later errors are usually caused by the first.
  const [error, nextError] = document.errors;
  if (error) {
    // The YAML parser takes a line that is indented too far for a continuation of the value above it, so its
    // first error names the wrong line. In that case, take the line from its second error.
    const isIndentedTooFar =
      error.code === 'BLOCK_AS_IMPLICIT_KEY' && nextError?.code === 'MULTILINE_IMPLICIT_KEY';
    const { line } = lines.linePos(isIndentedTooFar ? nextError.pos[1] : error.pos[0]);
    throw errorAt(line, isIndentedTooFar ? WRONG_INDENTATION : explainSyntaxError(error, text, line));
  }

  visit(document, {
    // YAML reads a value that begins with `*` as an alias, but `*/5` is probably a cron expression without
    // quotes. Real aliases are rejected, too, because they could be circular.
    Alias(_, alias) {
      throw errorAt(lineOf(alias), QUOTE_ASTERISK);
    },
    Pair(_, { key }) {
      if (!isScalar(key)) throw errorAt(lineOf(key), 'a key must be a string');
    },
  });
  if (!isMap(document.contents))
    throw invalidConfiguration([
      `${path}: must be JSON or YAML with keys and values: see ${linkTo('docs/config.md')}`,
    ]);
  rejectOtherProgramsFile(document.toJS(), path);
  return entriesIn(document.contents);

  function toEntry(key: string, node: unknown, position: unknown): Entry {
    const value: unknown = isNode(node) ? node.toJS(document) : node;
    return { key, value, file: path, line: lineOf(position), entries: entriesIn(node) };
  }

  function entriesIn(node: unknown): readonly Entry[] {
    if (!isMap(node) && !isSeq(node)) return [];
    return mergeDuplicates(
      node.items.map((item, index) =>
        isPair(item)
          ? toEntry(String(item.key).toLowerCase(), item.value, item.key)
          : toEntry(`${index}`, item, item),
      ),
    );
  }
}

function explainSyntaxError({ code, message }: YAMLError, text: string, line: number): string {
  const isJson = text.trimStart().startsWith('{');
  const isJsonLine = /^\s*\{|,\s*$/.test(text.split('\n')[line - 1] ?? '');
  if (isJsonLine && !isJson)
    return 'this is JSON, but the file is YAML: write "key: value", without braces and commas';
  if (isJson && message.startsWith('Missing , between')) return 'missing comma';
  const explanation = (isJson ? JSON_ERRORS : YAML_ERRORS)[code];
  // Cut the parser's message at the colon, because what it quotes after that can be a secret.
  return explanation ?? `is neither JSON nor YAML: ${message.replace(/(?<=\S): .*$/s, '')}`;
}

/**
 * Resolves keys that are set more than once. As in the Lucretius agent, the last value wins, but two objects
 * are merged.
 */
function mergeDuplicates(entries: readonly Entry[]): readonly Entry[] {
  const entriesByKey = new Map<string, Entry>();
  for (const entry of entries) {
    const previous = entriesByKey.get(entry.key);
    entriesByKey.set(entry.key, previous ? mergeDuplicate(previous, entry) : entry);
  }
  return [...entriesByKey.values()];
}

function mergeDuplicate(previous: Entry, entry: Entry): Entry {
  const duplicate = { ...entry, earlier: previous.line };
  if (!isRecord(previous.value) || !isRecord(entry.value)) return duplicate;
  return {
    ...duplicate,
    value: { ...previous.value, ...entry.value },
    entries: mergeDuplicates([...previous.entries, ...entry.entries]),
  };
}

/** Keys that give away a configuration for another program, each with the name of that program. */
const OTHER_PROGRAMS_KEYS = {
  snapshot_agent: 'the Consul snapshot agent',
  vault_config: 'vault_raft_snapshotter',
  snapshots: 'vault-raft-snapshot-agent',
  storage_type: "Vault Enterprise's automated snapshots",
  listener: 'a Vault server',
};

function rejectOtherProgramsFile(file: unknown, path: string): void {
  for (const [key, program] of Object.entries(OTHER_PROGRAMS_KEYS)) {
    if (isRecord(file) && key in file)
      throw invalidConfiguration([
        `${path}: "${key}": this is a configuration for ${program}: ` +
          `${linkTo('docs/moving-over.md')} shows how to convert it`,
      ]);
  }
}

/** Returns the position of an entry for messages, such as `snapshot.json:12`. */
export function positionOf({ file, line, variable }: Pick<Entry, 'file' | 'line' | 'variable'>): string {
  return variable ? `${file}, ${variable}` : `${file}:${line}`;
}

/** Returns a single error with a line for each message, sorted by file and line number. */
export function invalidConfiguration(errors: readonly string[]): SnapshotError {
  const byLine = new Intl.Collator('en', { numeric: true }).compare;
  return new SnapshotError('config_invalid', [...errors].sort(byLine).join('\n'));
}
