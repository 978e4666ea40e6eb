// Lays out text for a terminal. Sentences wrap at words, and a command that ends one gets its own line, so that it
// can be pasted:
//
//   fix: correct the configuration, then run
//          vault-snapshotd check --offline

import stringWidth from 'string-width';
import wrapAnsi from 'wrap-ansi';
import { isCode, toBlockLayout } from '../../base/text/code-blocks.ts';
import { type Advice, type TextPart, textPartsOf } from '../../errors.ts';

/** The width of a pipe or a file, where nothing is wrapped because people search it with grep. */
export const UNLIMITED_WIDTH = Number.POSITIVE_INFINITY;

const INDENT = '  ';
const NO_BREAK_SPACE = '\u00a0';

/**
 * Returns the lines of a text. The first one begins with `label`, and the others are indented by the label's
 * width, or a little if there is none. Only a command or a single word can make a line wider than `width`.
 */
export function wrapText(label: string, text: Advice, width: number): readonly string[] {
  if (width === UNLIMITED_WIDTH) return [`${label}${text}`];
  const indent = ' '.repeat(stringWidth(label)) || INDENT;
  const lines: string[] = [];

  const addWords = (words: string) => {
    if (words.trim() === '') return;
    const fitsFirstLine = lines.length === 0 && stringWidth(`${label}${words}`) <= width;
    const wrapped = fitsFirstLine
      ? words.replaceAll(NO_BREAK_SPACE, ' ')
      : wrapWords(words, width - indent.length);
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

  let words = '';
  for (const part of toBlockLayout(inlineCommands(textPartsOf(text), width - indent.length))) {
    if (isCode(part)) {
      addWords(words);
      addIndented(`${indent}${INDENT}`, part.text);
      words = '';
    } else {
      words += part.text;
    }
  }
  addWords(words);
  return lines.length > 0 ? lines : [label.trimEnd()];
}

/**
 * Turns each command in the middle of a sentence into one quoted word, so that the sentence stays together. A command
 * still gets its own line if it is too long for that, or has characters that quoting or wrapping could change.
 */
function inlineCommands(parts: readonly TextPart[], width: number): readonly TextPart[] {
  return parts.map((part, index) => {
    const isMidSentence = /^[,: ]/.test(parts[index + 1]?.text ?? '');
    if (part.type !== 'command' || part.is_bare || !isMidSentence) return part;
    const word = `"${part.text.replaceAll(' ', NO_BREAK_SPACE)}"`;
    return word.length < width && /^[\w ',./:=@+-]+$/.test(part.text) ? { type: 'text', text: word } : part;
  });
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
