/** Renders the voters' acknowledged log indexes as a text chart, for debugging and tests. */
import type { Configuration, ReplicaId } from '../data.ts';

/**
 * Returns one line per voter, sorted by id. A bar has one `x` for each voter that is behind this
 * one, and `?` marks a voter that has acknowledged nothing yet.
 *
 *       idx
 *   x>   11    (id=1)
 *   ?     0    (id=2)
 */
export function describe(
  configuration: Configuration,
  acked: ReadonlyMap<ReplicaId, number>,
): string {
  const ids = [...new Set([...configuration.voters, ...configuration.votersOutgoing])];
  if (ids.length === 0) return '<empty majority quorum>';
  const rows = ids.sort((a, b) => a - b).map((id) => ({ id, index: acked.get(id) ?? 0 }));
  const barWidth = rows.length;
  const lines = rows.map(({ id, index }) => {
    const votersBehind = rows.filter((other) => other.index < index).length;
    const bar = acked.has(id)
      ? `${'x'.repeat(votersBehind)}>${' '.repeat(barWidth - votersBehind)}`
      : null;
    return `${bar ?? `?${' '.repeat(barWidth)}`} ${String(index).padStart(5)}    (id=${id})\n`;
  });
  return `${' '.repeat(barWidth)}    idx\n${lines.join('')}`;
}
