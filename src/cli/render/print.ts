// `render/` prints everything that a command says to a person: results, errors, notices and questions. In a
// terminal, the text fits the width. In a pipe, nothing is wrapped. stdout and stderr each count by themselves.
//
// - `print.ts`, this file, has the functions that commands call.
// - `wrap.ts` wraps text around its commands, `table.ts` lays out rows, and `format-cell.ts` formats
//   their values.
//
// The packages that measure text load Unicode tables. So code that the daemon loads imports this folder lazily.

import { type Host, isJournal } from '../../base/host.ts';
import { type Note, toFixFields } from '../../base/note.ts';
import { toOneLineParts } from '../../base/text/code-blocks.ts';
import { toOneLine, toPrintableJson } from '../../base/text/one-line.ts';
import { toShellWord } from '../../base/text/shell-word.ts';
import { describeLink } from '../../base/version.ts';
import {
  type Advice,
  ERROR_CODES,
  editOwnCommands,
  RichText,
  type SnapshotError,
  textPartsOf,
  withParts,
} from '../../errors.ts';
import { exitCodeOf, type Result, type Row } from '../result.ts';
import { addSudo, findSudoPrefix } from '../sudo.ts';
import { describeAge, formatCell } from './format-cell.ts';
import { renderRows } from './table.ts';
import { UNLIMITED_WIDTH, wrapText } from './wrap.ts';

/** How text is shown on stdout or on stderr. */
interface Screen {
  readonly width: number;
  readonly paint: Paint;
  /** The flag `--config` of this command, which the commands in a fix need, too. */
  readonly configFlag: string | undefined;
  readonly sudo: string | undefined;
}

/** Prints the result of a command to stdout. */
export function printResult({ otherProblems = [], ...result }: Result, isJson: boolean, host: Host): void {
  if (isJson) {
    const problems = [...result.problems, ...otherProblems].map((note) => ({
      ...note,
      ...toFixFields(note.fix),
    }));
    const json = {
      ...result,
      extraColumns: undefined,
      showsLevels: undefined,
      problems,
      exit_code: exitCodeOf(result),
    };
    host.out(`${toPrintableJson(JSON.stringify(json))}\n`);
    return;
  }
  // Without its code, a problem is printed as a note, so that nobody thinks that the command has failed.
  const problems = [...result.problems, ...otherProblems.map(({ code: _, ...note }) => note)];
  host.out(renderResult({ ...result, problems }, screenOf(host, host.isStdoutTerminal), host.clock.now()));
}

/** Prints a result to stderr, such as what a command is about to do, before it asks for a confirmation. */
export function printPlan(plan: Result, host: Host): void {
  host.err(renderResult(plan, screenOf(host, host.isStderrTerminal), host.clock.now()));
}

/** Prints an error that ended a command before it had a result. */
export function printError({ message, parts, code, trace = [] }: SnapshotError, host: Host): void {
  const screen = screenOf(host, host.isStderrTerminal);
  const { width, paint } = screen;
  const lines: string[] = [];
  for (const line of message.split('\n'))
    lines.push(...wrapText('', `${paint('red', 'vault-snapshotd:')} ${toOneLine(line)} (${code})`, width));
  for (const frame of trace) lines.push(`    ${toOneLine(frame)}`);
  if (isHelpful(parts.advice)) lines.push(...renderFix('fix: ', parts.advice, screen));
  // The systemd journal reads the prefix <3> as the priority "error".
  const priority = isJournal(host) ? '<3>' : '';
  for (const line of lines) host.err(`${priority}${line}\n`);
}

/** Prints a progress note or a warning to stderr. If it wraps, its lines are aligned after `label`. */
export function printNotice(text: Advice, host: Host, label = ''): void {
  const { width, sudo } = screenOf(host, host.isStderrTerminal);
  host.err(`${wrapText(label, toOneLineParts(addSudo(text, sudo)), width).join('\n')}\n`);
}

/** Prints a question to stderr, and leaves the cursor after it. A line break before it is kept. */
export function printQuestion(question: string, host: Host): void {
  const { width } = screenOf(host, host.isStderrTerminal);
  // The last column is for the space before the answer.
  const lines = question.split('\n').flatMap((line) => wrapText('', line.trimEnd(), width - 1));
  host.err(`${lines.join('\n')} `);
}

function screenOf(host: Host, isTerminal: boolean): Screen {
  const paint = createPainter(host.env, isTerminal);
  const sudo = findSudoPrefix(host);
  if (!isTerminal) return { width: UNLIMITED_WIDTH, paint, sudo, configFlag: undefined };
  const words = host.argv.flatMap((word) => word.split(/(?<=^--config)=/));
  const config = words.includes('--config') ? words[words.indexOf('--config') + 1] : undefined;
  return { width: host.columns(), paint, sudo, configFlag: config && `--config ${toShellWord(config)}` };
}

function renderFix(label: string, fix: Advice, { width, configFlag, sudo }: Screen): readonly string[] {
  const addConfig = (command: string) => {
    const [program, ...words] = command.split(' ');
    const hasConfig = words.some((word) => /^'?--config(=|$)/.test(word));
    return !configFlag || hasConfig ? command : [program, configFlag, ...words].join(' ');
  };
  return wrapText(label, toOneLineParts(addSudo(editOwnCommands(fix, addConfig), sudo)), width);
}

function renderResult(
  { summary = [], isSummaryLast, showsLevels = false, problems, ...table }: Result,
  screen: Screen,
  now: Date,
): string {
  const { width, paint, sudo } = screen;
  const notes = problems.map((note) => renderNote(labelOf(note, showsLevels, paint), note, screen, now));
  const rows = table.rows.map((row) => addSudoToRow(row, sudo));
  const sections = [
    summary.flatMap((line) => renderSummaryLine(toOneLineParts(addSudo(line, sudo)), width)),
    renderRows({ ...table, rows }, width, now, (header) => paint('bold', header)),
    // Wrapped notes are paragraphs, which need an empty line between them.
    ...(width === UNLIMITED_WIDTH ? [notes.flat()] : notes),
  ];
  if (isSummaryLast) sections.push(sections.shift()!);
  const texts = sections.filter((lines) => lines.length > 0).map((lines) => lines.join('\n'));
  return `${texts.join('\n\n') || 'nothing to do'}\n`;
}

function labelOf({ code, level }: Note, showsLevels: boolean, paint: Paint): string {
  if (!code) return paint('yellow', 'note');
  return showsLevels && level === 'attention' ? paint('yellow', 'WARN') : paint('red', 'FAIL');
}

function addSudoToRow(row: Row, sudo: string | undefined): Row {
  const addToCell = (value: unknown) => (value instanceof RichText ? addSudo(value, sudo) : value);
  return Object.fromEntries(Object.entries(row).map(([field, value]) => [field, addToCell(value)]));
}

/** The lines of a numbered step are aligned after its number. */
function renderSummaryLine(line: Advice, width: number): readonly string[] {
  const [first, ...others] = textPartsOf(line);
  const [number] = /^\d+\. /.exec(first?.text ?? '') ?? [];
  if (!first || !number) return wrapText('', line, width);
  return wrapText(
    number,
    new RichText([{ ...first, text: first.text.slice(number.length) }, ...others]),
    width,
  );
}

function renderNote(label: string, note: Note, screen: Screen, now: Date): readonly string[] {
  const { width } = screen;
  const { code, cluster, destination, subject, message, since, fix, fix_parts, guide, stack = [] } = note;
  const sentence = toOneLine(
    [cluster, destination, subject, message].filter((part) => part !== undefined).join(': '),
  );
  const lines = [...wrapText(`${label}  `, code ? `${sentence} (${code})` : sentence, width)];
  for (const frame of stack) lines.push(`        ${toOneLine(frame)}`);
  for (const line of note.details ?? []) lines.push(...wrapText('      ', toOneLine(line), width));
  if (since !== undefined) {
    const age = describeAge('since', now.getTime() - Date.parse(since));
    lines.push(`      since: ${formatCell('since', since, now)} (${age})`);
  }
  if (isHelpful(fix)) lines.push(...renderFix('      fix: ', withParts(fix, fix_parts), screen));
  if (guide) lines.push(...wrapText('      guide: ', toOneLine(describeLink(guide)), width));
  return lines;
}

/**
 * Whether the advice is worth printing. The default advice for a usage error is left out, because the message
 * of such an error already says what to do.
 */
function isHelpful(advice: Advice): boolean {
  return String(advice) !== String(ERROR_CODES.usage.advice);
}

const COLORS = { bold: 1, red: 31, yellow: 33 } as const;

type Paint = (color: keyof typeof COLORS, text: string) => string;

/** Returns a function that colors text, or leaves it plain if the output should have no colors. */
function createPainter(env: Host['env'], isTerminal: boolean): Paint {
  const isPlain = !isTerminal || Boolean(env.NO_COLOR) || env.TERM === 'dumb';
  return (color, text) => (isPlain ? text : `\u001b[${COLORS[color]}m${text}\u001b[0m`);
}
