// Shortens the status of several clusters to about one screen. `--json` and `--cluster` show the details.

import { formatCount } from '../../base/units.ts';
import { type Advice, advise, cli, readsConfiguration, withParts } from '../../errors.ts';
import { groupByCause, listProblems } from '../../monitoring/problems/causes.ts';
import { listNames } from '../../monitoring/problems/problem.ts';
import { countAffected, summarizeFleet } from '../../monitoring/status.ts';
import type { DaemonStatus } from '../daemon-client/daemon-requests.ts';
import type { Result, Row } from '../result.ts';

type Clusters = DaemonStatus['clusters'];
type DestinationRow = Clusters[number]['destinations'][number] & { readonly cluster: string };

const MAX_ROWS = 12;
const MAX_NOTES = 3;
const WORST_FIRST = ['failing', 'attention', 'waiting', 'standby', 'good'];

export function shortenStatus(clusters: Clusters): Result {
  const rows = clusters.flatMap(({ cluster, destinations }) =>
    destinations.map((row) => ({ cluster, ...row })),
  );
  const causes = groupByCause(listProblems(clusters));
  const problems = causes.map(({ example, subject, nameLines }) => {
    const fix = withParts(example.fix, example.fix_parts);
    const isRepeated = nameLines.length > 0 && example.fix_parts?.some(readsConfiguration);
    return {
      ...example,
      cluster: subject,
      details: nameLines,
      fix: isRepeated ? advise`${fix}. Repeat the commands for the other clusters` : fix,
      fix_parts: undefined,
    };
  });
  const notes = groupNotes(clusters);
  const hiddenNotes = notes.length - MAX_NOTES;

  const isLarge = rows.length > MAX_ROWS;
  const summary = [
    isLarge ? countAffected(clusters) : summarizeFleet(clusters),
    ...notes.slice(0, MAX_NOTES),
  ];
  if (hiddenNotes > 0) summary.push(`and ${formatCount(hiddenNotes, 'more note')}`);
  if (isLarge || hiddenNotes > 0 || causes.some(({ nameLines }) => nameLines.length > 0))
    summary.push(advise`for details, add --json, or run ${cli('status --cluster NAME')}`);
  return {
    summary,
    rows: isLarge ? countRows(rows) : rows,
    showsLevels: true,
    extraColumns: ['bytes', 'location'],
    problems,
  };
}

/** Returns each note once, with the clusters that have it. */
function groupNotes(clusters: Clusters): readonly Advice[] {
  const notes = clusters.flatMap(({ cluster, notes, notes_parts }) =>
    notes.map((note, index) => ({ cluster, text: withParts(note, notes_parts?.[index]) })),
  );
  return [...Map.groupBy(notes, ({ text }) => String(text)).values()].map(
    (group) => advise`${listNames(group.map(({ cluster }) => cluster))}: ${group[0]!.text}`,
  );
}

/** Returns a row for each destination and state. If that is still too many, it returns one for each state. */
function countRows(rows: readonly DestinationRow[]): readonly Row[] {
  const worstFirst = rows.toSorted((a, b) => WORST_FIRST.indexOf(a.state) - WORST_FIRST.indexOf(b.state));
  const groups = [...Map.groupBy(worstFirst, ({ destination, state }) => `${state} ${destination}`).values()];
  if (groups.length <= MAX_ROWS)
    return groups.map((group) => ({ destination: group[0]!.destination, ...addUp(group) }));
  return [...Map.groupBy(worstFirst, ({ state }) => state).values()].map(addUp);
}

function addUp(rows: readonly DestinationRow[]): Row {
  const [least_recent] = rows.flatMap(({ latest }) => latest ?? []).sort();
  return {
    state: rows[0]!.state,
    clusters: new Set(rows.map(({ cluster }) => cluster)).size,
    least_recent,
    snapshots: rows.reduce((sum, { snapshots }) => sum + snapshots, 0),
    bytes: rows.reduce((sum, { bytes }) => sum + bytes, 0),
  };
}
