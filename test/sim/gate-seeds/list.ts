/** The part of `.ci/gate-seeds` that names a catching seed for each planted mistake. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Bug, MISTAKE, readBugs } from '../../../sim/museum/bug.ts';
import { checkout } from '../../../src/util/checkout.ts';

export interface CatchingSeed {
  readonly scenario: string;
  readonly seed: number;
  readonly bug: string;
  readonly checker: string;
  /** Where the seed last caught the bug. A later change to the simulator may have shifted it. */
  readonly commit: string;
}

const FILE = join(checkout, '.ci/gate-seeds');
const CATCHING_LINE = /^(\S+) +(\d+) +catches (\S+) by (\S+), at (\S+)\n/gm;

/** The bugs that must have an entry. */
export function mistakesWithScenario(): readonly Bug[] {
  return readBugs().filter(({ source, scenario }) => source === MISTAKE && scenario !== null);
}

export function readCatchingSeeds(file: string = FILE): readonly CatchingSeed[] {
  return [...readFileSync(file, 'utf8').matchAll(CATCHING_LINE)].map(
    ([, scenario = '', seed, bug = '', checker = '', commit = '']) => {
      return { scenario, seed: Number(seed), bug, checker, commit };
    },
  );
}

/** Replaces the catching seeds, and leaves every other line as it is. */
export function writeCatchingSeeds(entries: readonly CatchingSeed[], file: string = FILE): void {
  const others = readFileSync(file, 'utf8').replace(CATCHING_LINE, '');
  const sorted = entries.toSorted((a, b) => (a.bug < b.bug ? -1 : 1));
  writeFileSync(file, others + sorted.map(lineOf).join(''));
}

export function lineOf({ scenario, seed, bug, checker, commit }: CatchingSeed): string {
  return `${scenario.padEnd(10)} ${String(seed).padEnd(11)} catches ${bug} by ${checker}, at ${commit}\n`;
}
