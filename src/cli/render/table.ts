// Lays out the rows of a result. No value is ever left out. A table that is too wide gets the first of these
// layouts that suits it:
//
// 1. If the last column has sentences, they wrap inside that column.
// 2. A single row becomes a list, with one field on each line.
// 3. Columns that are mostly the same move below the table, and a row that differs says so in a second line:
//
//      TAKEN              NAME                                    SIZE
//      2026-12-22 18:27Z  raft_snapshot-1797964039635417281.snap  72.7 kB
//        kept until: 2027-03-22 18:27Z
//      2026-12-22 17:27Z  raft_snapshot-1797960439635417281.snap  71.9 kB
//
//      STATE in all rows: verified
//
// 4. The columns that do not fit move to a second line of each row.

import stringWidth from 'string-width';
import { toOneLineParts } from '../../base/text/code-blocks.ts';
import { RichText } from '../../errors.ts';
import type { Row } from '../result.ts';
import { EMPTY_CELL, formatCell } from './format-cell.ts';
import { padToWidth, wrapText } from './wrap.ts';

interface Column {
  readonly label: string;
  readonly cells: readonly string[];
  readonly values: readonly unknown[];
  readonly width: number;
}

/** A column that is printed outside of the table. Only the cells that differ from `usual` get a line. */
interface MovedColumn extends Column {
  readonly usual: string;
}

/** If a row has more fields than this, each row is printed as a list, however wide the terminal is. */
const MAX_TABLE_COLUMNS = 10;
/** Sentences are hard to read in a narrower column. */
const MIN_SENTENCE_WIDTH = 30;
const SEPARATOR = '  ';

export function renderRows(
  rows: readonly Row[],
  width: number,
  now: Date,
  paintHeader: (text: string) => string,
): readonly string[] {
  if (rows.some((row) => Object.keys(row).length > MAX_TABLE_COLUMNS))
    return rows.flatMap((row) => ['', ...renderList(toColumns([row], now), width)]).slice(1);

  const columns = toColumns(rows, now);
  if (columns.length === 0) return [];
  if (widthOf(columns) <= width || canWrapLastColumn(columns, width))
    return renderTable(columns, [], width, paintHeader);
  if (rows.length === 1) return renderList(columns, width);

  const withUsual = columns.slice(1).flatMap(findUsualCell);
  const varied = columns.filter(({ label }) => !withUsual.some((column) => column.label === label));
  const isEnough = widthOf(varied) <= width;
  // The columns with the most exceptions get the remaining room, because each exception takes a line.
  const movable = isEnough
    ? withUsual.toSorted((a, b) => countExceptions(b) - countExceptions(a))
    : columns.slice(1).map((column) => ({ ...column, usual: EMPTY_CELL }));

  const shown = isEnough ? varied : columns.slice(0, 1);
  const moved: MovedColumn[] = [];
  for (const column of movable) {
    if (widthOf([...shown, column]) <= width) shown.push(column);
    else moved.push(column);
  }
  const labels = columns.map(({ label }) => label);
  const byPosition = (a: Column, b: Column) => labels.indexOf(a.label) - labels.indexOf(b.label);
  return renderTable(shown.sort(byPosition), moved.sort(byPosition), width, paintHeader);
}

/** Returns the columns that have a value in any row. */
function toColumns(rows: readonly Row[], now: Date): readonly Column[] {
  const columns: Column[] = [];
  for (const field of new Set(rows.flatMap((row) => Object.keys(row)))) {
    const cells = rows.map((row) => formatCell(field, row[field], now));
    if (cells.every((cell) => cell === EMPTY_CELL)) continue;
    let width = field.length;
    for (const cell of cells) width = Math.max(width, stringWidth(cell));
    columns.push({ label: field.replaceAll('_', ' '), cells, values: rows.map((row) => row[field]), width });
  }
  return columns;
}

function widthOf(columns: readonly Column[]): number {
  return columns.reduce((sum, { width }) => sum + width + SEPARATOR.length, -SEPARATOR.length);
}

function canWrapLastColumn(columns: readonly Column[], width: number): boolean {
  const room = width - widthOf(columns.slice(0, -1)) - SEPARATOR.length;
  return room >= MIN_SENTENCE_WIDTH && columns.at(-1)!.cells.some((cell) => cell.includes(' '));
}

/** Returns the column with the value that most of its cells have, or nothing if there is no such value. */
function findUsualCell(column: Column): readonly MovedColumn[] {
  const half = column.cells.length / 2;
  for (const [usual, { length }] of Map.groupBy(column.cells, (cell) => cell))
    if (length > half || (length === half && usual === EMPTY_CELL)) return [{ ...column, usual }];
  return [];
}

function countExceptions({ cells, usual }: MovedColumn): number {
  return cells.filter((cell) => cell !== usual).length;
}

function renderTable(
  shown: readonly Column[],
  moved: readonly MovedColumn[],
  width: number,
  paintHeader: (text: string) => string,
): readonly string[] {
  const leading = shown.slice(0, -1);
  const last = shown.at(-1)!;
  const joinLeading = (textOf: (column: Column) => string) =>
    leading.map((column) => `${padToWidth(textOf(column), column.width)}${SEPARATOR}`).join('');

  const lines = [paintHeader(`${joinLeading(({ label }) => label)}${last.label}`.toUpperCase())];
  for (const [index, cell] of last.cells.entries()) {
    const start = joinLeading(({ cells }) => cells[index]!);
    const value = last.values[index];
    const text = value instanceof RichText ? toOneLineParts(value) : cell;
    lines.push(...wrapText(start, text, width).map((line) => line.trimEnd()));
    lines.push(...renderExceptions(moved, index, width));
  }
  const shared = moved.filter(({ usual }) => usual !== EMPTY_CELL);
  if (shared.length > 0) lines.push('');
  for (const column of shared) {
    const rows = countExceptions(column) === 0 ? 'in all rows' : 'unless noted';
    lines.push(...wrapText(`${paintHeader(column.label.toUpperCase())} ${rows}: `, column.usual, width));
  }
  return lines;
}

/** Returns the lines below a row, with the values of its moved columns. */
function renderExceptions(moved: readonly MovedColumn[], index: number, width: number): readonly string[] {
  const fields = moved
    .filter(({ cells, usual }) => cells[index] !== usual)
    .map(({ label, cells }) => ({ label: `${SEPARATOR}${label}: `, text: cells[index]! }));
  const joined = fields.map(({ label, text }) => `${label}${text}`).join(' ');
  if (fields.length > 1 && stringWidth(joined) <= width) return [joined];
  return fields.flatMap(({ label, text }) => wrapText(label, text, width));
}

/** Prints the only row of these columns. */
function renderList(columns: readonly Column[], width: number): readonly string[] {
  const labelWidth = Math.max(...columns.map(({ label }) => label.length));
  return columns.flatMap(({ label, cells }) =>
    wrapText(`${label.padEnd(labelWidth)}${SEPARATOR}`, cells[0]!, width),
  );
}
