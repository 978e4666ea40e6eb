// Lays out the rows of a result. Each command has columns that fit a terminal of 80 characters, and its extra
// columns are added where there is room. A long path takes its own line, and the last column wraps:
//
//   PATH            IN VAULT  RESULT
//   secret/team/db  missing   recoverable
//   secret/platform/production/eu-central-1/payments/database/primary
//                   deleted   recoverable
//
// A row that is still too wide, such as the details of one file, becomes a list of its fields. A pipe has room for
// all columns.

import stringWidth from 'string-width';
import { toOneLineParts } from '../../base/text/code-blocks.ts';
import { toOneLine } from '../../base/text/one-line.ts';
import { RichText } from '../../errors.ts';
import type { Result, Row } from '../result.ts';
import { EMPTY_CELL, formatCell } from './format-cell.ts';
import { padToWidth, wrapText } from './wrap.ts';

interface Column {
  readonly field: string;
  readonly cells: readonly string[];
  readonly width: number;
}

/** If a row has more fields than this, each row is printed as a list, however wide the terminal is. */
const MAX_TABLE_COLUMNS = 10;
/** The last column does not wrap in less room than a time needs. */
const MIN_WRAPPED_WIDTH = 17;
const PATH_FIELDS = ['path', 'where'];
const SEPARATOR = '  ';

export function renderRows(
  { rows, extraColumns = [] }: Pick<Result, 'rows' | 'extraColumns'>,
  width: number,
  now: Date,
  paintHeader: (text: string) => string,
): readonly string[] {
  const all = toColumns(rows, now);
  if (all.length === 0) return [];
  const columns = chooseColumns(all, extraColumns, width);
  const hasFewFields = rows.every((row) => Object.keys(row).length <= MAX_TABLE_COLUMNS);
  if (hasFewFields && fits(columns, width)) return renderTable(columns, rows, width, paintHeader);
  if (!hasFewFields || all[0]!.field !== 'cluster')
    return rows.flatMap((row) => ['', ...renderList(row, now, width)]).slice(1);

  // There is no room for the column with the cluster's name, so each cluster gets its own table.
  const tables = [...Map.groupBy(rows, ({ cluster }) => cluster)].flatMap(([name, ofCluster]) => {
    const table = { rows: ofCluster.map(({ cluster: _, ...row }) => row), extraColumns };
    return ['', `${formatCell('cluster', name, now)}:`, ...renderRows(table, width, now, paintHeader)];
  });
  return tables.slice(1);
}

/** Returns the columns that have a value in any row. */
function toColumns(rows: readonly Row[], now: Date): readonly Column[] {
  return [...new Set(rows.flatMap((row) => Object.keys(row)))]
    .map((field) => ({ field, cells: rows.map((row) => formatCell(field, row[field], now)) }))
    .filter(({ cells }) => cells.some((cell) => cell !== EMPTY_CELL))
    .map(({ field, cells }) => ({ field, cells, width: widestOf(field, cells) }));
}

/** Narrows a column of paths until the fixed columns fit, then adds as many extra columns as there is room for. */
function chooseColumns(all: readonly Column[], extra: readonly string[], width: number): readonly Column[] {
  const without = (fields: readonly string[], columns: readonly Column[]) =>
    columns.filter(({ field }) => !fields.includes(field));
  const excess = widthOf(without(extra, all)) - width;
  const narrowed = all.map((column) => {
    if (excess <= 0 || !PATH_FIELDS.includes(column.field)) return column;
    const shortPaths = column.cells.filter((cell) => stringWidth(cell) <= column.width - excess);
    return { ...column, width: widestOf(column.field, shortPaths) };
  });
  let count = extra.length;
  while (count > 0 && widthOf(without(extra.slice(count), narrowed)) > width) count--;
  return without(extra.slice(count), narrowed);
}

function widestOf(header: string, cells: readonly string[]): number {
  return cells.reduce((widest, cell) => Math.max(widest, stringWidth(cell)), header.length);
}

function widthOf(columns: readonly Column[]): number {
  return columns.reduce((sum, { width }) => sum + width + SEPARATOR.length, -SEPARATOR.length);
}

function fits(columns: readonly Column[], width: number): boolean {
  const last = columns.at(-1)!;
  const room = width - widthOf(columns) + last.width;
  return room >= last.width || (room >= MIN_WRAPPED_WIDTH && last.cells.some((cell) => cell.includes(' ')));
}

function renderTable(
  columns: readonly Column[],
  rows: readonly Row[],
  width: number,
  paintHeader: (text: string) => string,
): readonly string[] {
  const header = columns.map((column) => labelOf(column).toUpperCase().padEnd(column.width)).join(SEPARATOR);
  const lines = [paintHeader(header.trimEnd())];
  const last = columns.at(-1)!;
  for (const [index, row] of rows.entries()) {
    let start = '';
    for (const column of columns.slice(0, -1)) {
      const cell = column.cells[index]!;
      if (stringWidth(cell) <= column.width) start += `${padToWidth(cell, column.width)}${SEPARATOR}`;
      else {
        lines.push(`${start}${cell}`);
        start = ' '.repeat(stringWidth(start) + column.width + SEPARATOR.length);
      }
    }
    // If a list does not fit, each of its items begins a line.
    const cell = last.cells[index]!;
    const value = row[last.field];
    const isSplit = Array.isArray(value) && value.length > 1 && stringWidth(`${start}${cell}`) > width;
    for (const text of isSplit ? value.map((item) => toOneLine(String(item))) : [keepCommands(value, cell)]) {
      lines.push(...wrapText(start, text, width).map((line) => line.trimEnd()));
      start = ' '.repeat(stringWidth(start));
    }
  }
  return lines;
}

function renderList(row: Row, now: Date, width: number): readonly string[] {
  const columns = toColumns([row], now);
  const labelWidth = Math.max(...columns.map(({ field }) => field.length));
  return columns.flatMap((column) => {
    const label = `${labelOf(column).padEnd(labelWidth)}${SEPARATOR}`;
    return wrapText(label, keepCommands(row[column.field], column.cells[0]!), width);
  });
}

/** Returns the text of a cell for wrapping. If its value has commands, each of them stays in one piece. */
function keepCommands(value: unknown, cell: string) {
  return value instanceof RichText ? toOneLineParts(value) : cell;
}

function labelOf({ field }: Column): string {
  return field.replaceAll('_', ' ');
}
