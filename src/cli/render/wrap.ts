// Lays out text for a terminal. Sentences wrap at words, and a command in them gets its own line, so that it
// can be pasted:
//
//   fix: correct the configuration, then run
//          vault-snapshotd check --offline
//
// Commands are recognized in the finished text, because a fix can also come from the daemon or a saved state.
// To be recognized, a command must be in double quotes, or follow "run" or a colon and end its sentence.

import stringWidth from 'string-width';
import wrapAnsi from 'wrap-ansi';

/** The width of a pipe or a file, where nothing is wrapped because people search it with grep. */
export const UNLIMITED_WIDTH = Number.POSITIVE_INFINITY;

const INDENT = '  ';
const NO_BREAK_SPACE = '\u00a0';

/** These words never begin an ordinary sentence, unlike `vault` in "vault is sealed". So they need no quotes. */
const UNAMBIGUOUS_PROGRAMS =
  'vault-snapshotd|(?:vault|bao) (?:(?:secrets|auth) disable|kv undelete|namespace create)|sudo|sh -c|chmod|chown|chgrp|ln|for file in';
const OTHER_PROGRAMS =
  'vault|bao|systemctl|journalctl|timedatectl|kubectl|restic|rustic|aws|az|gcloud|openssl|ssh-keygen';
/** Matches a character of a command, or a whole word that `toShellWord` has quoted. */
const SHELL_TEXT = String.raw`(?:'[^']*'|\\'|[^'"\\])`;
const END_OF_SENTENCE = String.raw`$|\. [A-Z]|, (?:then|and|or) |; nothing was | \([a-z_]+\)$`;

const QUOTED_COMMAND = `"((?:${UNAMBIGUOUS_PROGRAMS}|${OTHER_PROGRAMS}) ${SHELL_TEXT}+)"`;
const BARE_COMMAND = `(?<=: |\\b[Rr]un )((?:${UNAMBIGUOUS_PROGRAMS}) (?:${SHELL_TEXT}|")+?)(?=${END_OF_SENTENCE})`;
const POLICY_RULE = String.raw`(path "[^"]+" \{ capabilities = \[[^\]]+\] \})`;
/** Matches a command or a policy rule with the punctuation after it, which would otherwise begin the next line. */
const COMMAND = new RegExp(`(?:${QUOTED_COMMAND}|${BARE_COMMAND}|${POLICY_RULE})[.,:;]?`, 'g');

/**
 * Returns the lines of a text. The first one begins with `label`, and the others are indented by the label's
 * width, or a little if there is none. Only a command or a single word can make a line wider than `width`.
 */
export function wrapText(label: string, text: string, width: number): readonly string[] {
  if (width === UNLIMITED_WIDTH) return [`${label}${text}`];
  const indent = ' '.repeat(stringWidth(label)) || INDENT;
  const lines: string[] = [];

  const addWords = (words: string) => {
    if (words.trim() === '') return;
    const fitsFirstLine = lines.length === 0 && stringWidth(`${label}${words}`) <= width;
    const wrapped = fitsFirstLine ? words : wrapWords(words, width - indent.length);
    for (const line of wrapped.trim().split('\n')) {
      const isFirst = lines.length === 0;
      if (isFirst && (label === '' || stringWidth(`${label}${line}`) <= width)) lines.push(`${label}${line}`);
      else addIndented(indent, line);
    }
  };
  const addIndented = (spaces: string, line: string) => {
    if (lines.length === 0 && label.trim() !== '') lines.push(label.trimEnd());
    // A long word or command moves to the left, because the terminal would break it at the edge.
    lines.push(`${spaces.length + stringWidth(line) <= width ? spaces : INDENT}${line}`);
  };

  let position = 0;
  for (const match of text.matchAll(COMMAND)) {
    const [whole, quoted, bare, policyRule] = match;
    addWords(text.slice(position, match.index));
    addIndented(`${indent}${INDENT}`, (quoted ?? bare ?? policyRule)!);
    position = match.index + whole.length;
  }
  addWords(text.slice(position));
  return lines.length > 0 ? lines : [label.trimEnd()];
}

/** Keeps a date and its time on the same line, by joining them with a no-break space while it wraps. */
function wrapWords(words: string, width: number): string {
  const joined = words.replaceAll(/(?<=\d{4}-\d\d-\d\d) (?=\d\d:)/g, NO_BREAK_SPACE);
  return wrapAnsi(joined, Math.max(1, width)).replaceAll(NO_BREAK_SPACE, ' ');
}

/** Like `padEnd`, but counts the columns on the screen. A Japanese character takes two, for example. */
export function padToWidth(text: string, width: number): string {
  return text + ' '.repeat(Math.max(0, width - stringWidth(text)));
}
