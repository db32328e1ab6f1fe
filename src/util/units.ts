/** Sizes, rates and durations as people write them: `1GiB`, `100MiB/s`, `1.5Gbit/s`, `2min`. */
import { DwcpError } from './errors.ts';

const BYTE_UNITS: ReadonlyMap<string, number> = new Map([
  ['', 1],
  ['b', 1],
  ['kib', 2 ** 10],
  ['mib', 2 ** 20],
  ['gib', 2 ** 30],
  ['tib', 2 ** 40],
  // A single letter is binary, as in QEMU's `-m 2G`.
  ['k', 2 ** 10],
  ['m', 2 ** 20],
  ['g', 2 ** 30],
  ['t', 2 ** 40],
  ['kb', 1e3],
  ['mb', 1e6],
  ['gb', 1e9],
  ['tb', 1e12],
  ['kbit', 1e3 / 8],
  ['mbit', 1e6 / 8],
  ['gbit', 1e9 / 8],
]);

/** Parses a size in bytes, or a rate in bytes per second when it ends in `/s`. */
export function parseBytes(text: string): number {
  const match = /^\s*([0-9]+(?:\.[0-9]+)?)\s*([a-zA-Z]*)(?:\/s)?\s*$/.exec(text);
  const unit = BYTE_UNITS.get((match?.[2] ?? '?').toLowerCase());
  // In a rate, a single letter could as well mean bits.
  const couldMeanBitsOrBytes = /\d\s*[kmgt]\/s/i.test(text);
  if (match?.[1] === undefined || unit === undefined || couldMeanBitsOrBytes) {
    throw new DwcpError('ERR_DWCP_USAGE', `not a size: "${text}"`, {
      hint: 'Write a number and a unit, such as 512MiB, 1GiB, 100MiB/s or 1Gbit/s.',
    });
  }
  return Math.round(Number(match[1]) * unit);
}

export function formatBytes(bytes: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'] as const;
  let value = bytes;
  let index = 0;
  while (Math.abs(value) >= 1024 && index < units.length - 1) {
    value /= 1024;
    index += 1;
  }
  const digits = index === 0 || Math.abs(value) >= 100 ? 0 : 1;
  return `${value.toFixed(digits)} ${units[index]}`;
}

export function formatRate(bytesPerSec: number): string {
  return `${formatBytes(bytesPerSec)}/s`;
}

export function formatDuration(ms: number): string {
  if (ms < 10_000) return `${(Math.ceil(ms / 100) / 10).toFixed(1)} s`;
  if (ms < 120_000) return `${Math.round(ms / 1000)} s`;
  const minutes = Math.round(ms / 60_000);
  return minutes < 120 ? `${minutes} min` : `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}

/** Such as "1 VM" and "2 VMs". */
export function formatCount(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`;
}

/** From the largest unit to the smallest, which is also the order in which they are written. */
const DURATION_UNITS = [
  { name: 'd', pattern: 'd', ms: 86_400_000 },
  { name: 'h', pattern: 'h', ms: 3_600_000 },
  { name: 'min', pattern: 'm(?:in)?', ms: 60_000 },
  { name: 's', pattern: 's', ms: 1000 },
  { name: 'ms', pattern: 'ms', ms: 1 },
] as const;

const DURATION_PATTERN = new RegExp(
  `^(?=.)${DURATION_UNITS.map(({ pattern }) => String.raw`(?:(\d+(?:\.\d+)?)${pattern})?`).join('')}$`,
);

/** Parses a duration with its units, such as `500ms`, `90s` or `1h30min`. Null for any other text. */
export function parseDurationMs(text: string): number | null {
  const counts = DURATION_PATTERN.exec(text.replaceAll(' ', ''))?.slice(1);
  if (counts === undefined) return null;
  return Math.round(
    DURATION_UNITS.reduce((sum, { ms }, at) => sum + ms * Number(counts[at] ?? 0), 0),
  );
}

/** Does not round, so `parseDurationMs` gives the same value back. */
export function formatExactDuration(durationMs: number): string {
  const unit = DURATION_UNITS.find(({ ms }) => durationMs >= ms && durationMs % ms === 0);
  return unit === undefined ? `${durationMs} ms` : `${durationMs / unit.ms} ${unit.name}`;
}
