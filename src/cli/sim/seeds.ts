import { DwcpError } from '../../util/errors.ts';

const SEEDS_MAX = 10_000_000;

/** Parses seeds (`7`) and inclusive ranges (`1..200`), separated by commas. A repeated seed counts once. */
export function parseSeeds(text: string): readonly number[] {
  const seeds = new Set<number>();
  for (const part of text.split(',')) {
    for (const seed of parseRange(part, SEEDS_MAX - seeds.size)) seeds.add(seed);
  }
  return [...seeds];
}

function parseRange(text: string, countMax: number): readonly number[] {
  const match = /^(\d+)(?:\.\.(\d+))?$/.exec(text);
  const first = Number(match?.[1]);
  const last = Number(match?.[2] ?? match?.[1]);
  const count = last - first + 1;
  if (!Number.isSafeInteger(last) || !(count >= 1 && count <= countMax)) {
    throw new DwcpError(
      'ERR_DWCP_USAGE',
      `"${text}" is not a seed or a range of seeds for the simulator's random numbers`,
      {
        hint: `Give a number, a range such as 1..200, or a list such as 7,20..30, with at most ${SEEDS_MAX} seeds.`,
      },
    );
  }
  return Array.from({ length: count }, (_, index) => first + index);
}

/** Selects a shard of the seeds: `2/5` means every fifth seed, starting with the second. */
export function selectShard<T>(text: string | undefined, seeds: readonly T[]): readonly T[] {
  if (text === undefined) return seeds;
  const match = /^(\d+)\/(\d+)$/.exec(text);
  const [shard, shardCount] = [Number(match?.[1]), Number(match?.[2])];
  const shardItems = seeds.filter((_, index) => index % shardCount === shard - 1);
  if (match === null || !(shard >= 1 && shard <= shardCount) || shardItems.length === 0) {
    throw new DwcpError(
      'ERR_DWCP_USAGE',
      `--shard "${text}" is not a valid way to split the ${seeds.length} simulation jobs into parts and run one part`,
      {
        hint: 'Give PART/PARTS: --shard 1/4 runs the first of four parts. PART must be at least 1, and at most PARTS and the number of jobs.',
      },
    );
  }
  return shardItems;
}

export function parseCount(text: string | undefined, defaultCount: number, option: string): number {
  if (text === undefined) return defaultCount;
  const count = Number(text);
  if (/^\d+$/.test(text) && Number.isSafeInteger(count) && count > 0) return count;
  throw new DwcpError('ERR_DWCP_USAGE', `${option} takes a whole number above 0, got "${text}"`);
}
