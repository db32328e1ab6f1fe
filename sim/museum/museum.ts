/**
 * Plants each bug, runs the test that must fail with it, and measures how many seeds a campaign
 * needs to find it. The scenario, its faults and their weights are the same as for unpatched code:
 * nothing is tuned for a bug. Disjoint seed ranges give one result each, and their median is
 * reported.
 */
import type { SeedRun, SeedRunOptions } from '../campaign/seed-run.ts';
import { Threads } from '../campaign/threads.ts';
import type { SeedJob, ShrinkJob, Shrunk } from '../campaign/worker.ts';
import type { Replay } from '../replay.ts';
import type { Bug } from './bug.ts';
import { runCatchingTest, type TestVerdict } from './catching-test.ts';
import { CleanCode } from './clean-code.ts';
import { type Copy, plantBug } from './workshop.ts';

export interface MuseumOptions {
  readonly bugs: readonly Bug[];
  /** The numbers of the disjoint seed ranges, from 0. */
  readonly ranges: readonly number[];
  /** Seeds per range. A bug not found within these seeds counts as missed in that range. */
  readonly seedsMax: number;
  /** Seeds to try before those of a range. A measurement gives none. */
  readonly likelySeeds?: (bug: Bug) => readonly number[];
  readonly workers: number;
  readonly commit: string;
  /** Time limit for the search for one bug, over all its ranges. Null means no limit. */
  readonly budgetMs: number | null;
  /** Time limit for shrinking each failing run. Null disables shrinking. */
  readonly shrinkMs: number | null;
  readonly onSeed: (bug: Bug, seeds: number) => void;
  /** Receives the replay of each failing seed. Null saves the extra run that records it. */
  readonly onFind: ((bug: Bug, replay: Replay) => void) | null;
  readonly onBug: (report: BugReport) => void;
}

export interface Detection {
  readonly range: number;
  readonly seed: number;
  /** The number of seeds tried in the range, including this one. */
  readonly seeds: number;
  readonly checker: string;
  readonly message: string;
  readonly shrunk: Shrunk | null;
}

/** One line of `dwcp sim museum --json`. */
export interface BugReport extends Bug {
  /**
   * Its test failed, if it names one. Its scenario, if it names one, found it in more than half of
   * the ranges, by seeds that clean code passes.
   */
  readonly ok: boolean;
  readonly testVerdict: TestVerdict | null;
  /** The median of `seeds`. Null if most ranges missed the bug. */
  readonly seedsToFind: number | null;
  /** The seeds needed per range; null where the bug was missed. */
  readonly seeds: readonly (number | null)[];
  /** Seeds tried per range: fewer than asked for when the bug was found or time was up. */
  readonly tried: readonly number[];
  /** The number of catches, by checker. */
  readonly caughtBy: Readonly<Record<string, number>>;
  /** True if only the expected checkers caught the bug. */
  readonly asExpected: boolean;
  readonly finds: readonly Detection[];
  /** Seeds that unpatched code fails too. They show a different bug, so the search skipped them. */
  readonly cleanFails: readonly number[];
  readonly wallMs: number;
  /**
   * CPU time of all threads, including the runs of unpatched code but not patching and compiling.
   */
  readonly cpuMs: number;
}

export interface MuseumSummary {
  readonly summary: true;
  readonly ok: boolean;
  readonly bugs: number;
  readonly missed: readonly string[];
  readonly ranges: number;
  readonly seedsMax: number;
  /** The median of the seeds needed, over the bugs that name a scenario. Null if most bugs were missed. */
  readonly seedsToFind: number | null;
  /**
   * Over all failing runs: the median share of faults left after shrinking, and the longest shrink
   * time.
   */
  readonly shrink: { readonly ratioMedian: number; readonly msMax: number } | null;
  readonly commit: string;
  readonly wallMs: number;
}

/** The distance between seed ranges, large enough that they never overlap. */
const RANGES_APART = 10_000_000;

export async function runMuseum(options: MuseumOptions): Promise<MuseumSummary> {
  const startedMs = performance.now();
  const reports: BugReport[] = [];
  const clean = new CleanCode();
  try {
    for (const bug of options.bugs) {
      const copy = plantBug(bug);
      const report = await huntBug(bug, copy, clean, options).finally(copy.remove);
      reports.push(report);
      options.onBug(report);
    }
  } finally {
    await clean.close();
  }
  const shrunk = reports.flatMap(({ finds }) => finds.flatMap((find) => find.shrunk ?? []));
  const ratios = shrunk.map(({ faultsBefore, faultsAfter }) => faultsAfter / faultsBefore);
  const ratioMedian = median(ratios.filter((ratio) => Number.isFinite(ratio)));
  const searched = reports.filter(({ scenario }) => scenario !== null);
  const { commit, ranges, seedsMax } = options;
  return {
    summary: true,
    ok: reports.every(({ ok }) => ok),
    bugs: reports.length,
    missed: reports.filter(({ ok }) => !ok).map(({ id }) => id),
    ranges: ranges.length,
    seedsMax,
    commit,
    seedsToFind: median(searched.map(({ seedsToFind }) => seedsToFind)),
    shrink:
      ratioMedian === null ? null : { ratioMedian, msMax: Math.max(...shrunk.map(({ ms }) => ms)) },
    wallMs: Math.round(performance.now() - startedMs),
  };
}

async function huntBug(
  bug: Bug,
  copy: Copy,
  clean: CleanCode,
  options: MuseumOptions,
): Promise<BugReport> {
  const startedMs = performance.now();
  const startedCpu = process.cpuUsage();
  const testVerdict = bug.test === null ? null : await runCatchingTest(copy, bug.test);
  const seeds = hasScenario(bug) ? await searchRanges(bug, copy, clean, options) : NOT_SEARCHED;
  const wallMs = Math.round(performance.now() - startedMs);
  const { user, system } = process.cpuUsage(startedCpu);
  const cpuMs = Math.round((user + system) / 1000);
  return reportOf(bug, options.ranges, { ...seeds, testVerdict, wallMs, cpuMs });
}

type SearchedBug = Bug & { readonly scenario: string };
type SeedResults = Pick<BugReport, 'finds' | 'tried' | 'cleanFails'>;
const NOT_SEARCHED: SeedResults = { finds: [], tried: [], cleanFails: [] };

function hasScenario(bug: Bug): bug is SearchedBug {
  return bug.scenario !== null;
}

async function searchRanges(
  bug: SearchedBug,
  copy: Copy,
  clean: CleanCode,
  options: MuseumOptions,
): Promise<SeedResults> {
  const { scenario } = bug;
  const { ranges, workers, commit, shrinkMs } = options;
  const records = shrinkMs !== null || options.onFind !== null;
  const workerData: SeedRunOptions = {
    scenario,
    checkDeterminism: false,
    commit,
    simulate: {},
    records,
  };
  const buggy = new Threads(copy.module('sim/campaign/worker.js'), workerData, workers);
  const finds: Detection[] = [];
  const cleanFails: number[] = [];
  const tried: number[] = [];
  try {
    const found = new Map<number, SeedRun>();
    const searchedMs = performance.now();
    for (const [index, range] of ranges.entries()) {
      const share = ((options.budgetMs ?? 0) * (index + 1)) / ranges.length;
      const endMs = options.budgetMs === null ? Number.POSITIVE_INFINITY : searchedMs + share;
      const context = { buggy, clean, cleanFails, options, endMs, tried: 0 };
      const run = await search(bug, range, context);
      tried.push(context.tried);
      if (run === null) continue;
      found.set(range, run);
      // Report the failing seed at once, because the later steps may be interrupted.
      if (run.replay !== null) options.onFind?.(bug, { ...run.replay, bug: bug.id });
    }
    const smaller = shrinkMs === null ? [] : await shrinkAll(buggy, [...found.values()], shrinkMs);
    for (const [range, run] of found) {
      const { seed, violation } = run.report;
      finds.push({
        range,
        seed,
        seeds: tried[ranges.indexOf(range)] ?? 0,
        checker: violation?.checker ?? '',
        message: violation?.message ?? '',
        shrunk: smaller.find((each) => each.seed === seed) ?? null,
      });
    }
  } finally {
    await buggy.close();
  }
  return { finds, tried, cleanFails };
}

interface Search {
  readonly buggy: Threads;
  readonly clean: CleanCode;
  readonly cleanFails: number[];
  readonly options: MuseumOptions;
  /** Unused budget goes to the next range. */
  readonly endMs: number;
  tried: number;
}

/** Finds the first seed of the range that fails with the bug planted and passes without it. */
async function search(bug: SearchedBug, range: number, context: Search): Promise<SeedRun | null> {
  const { buggy, clean, cleanFails, options } = context;
  const ofRange = Array.from(
    { length: options.seedsMax },
    (_, at) => range * RANGES_APART + at + 1,
  );
  let untried = [...new Set([...(options.likelySeeds?.(bug) ?? []), ...ofRange])];
  while (untried.length > 0) {
    const jobs = untried.map((seed): SeedJob => ({ kind: 'seed', seed }));
    const failed: SeedRun[] = [];
    await buggy.run<SeedJob, SeedRun>(jobs, (run) => {
      context.tried += 1;
      options.onSeed(bug, context.tried);
      if (!run.report.ok) failed.push(run);
      return run.report.ok && performance.now() < context.endMs;
    });
    const [run] = failed;
    if (run === undefined) return null;
    const { seed } = run.report;
    if (await clean.passes(bug.scenario, seed)) return run;
    cleanFails.push(seed);
    untried = untried.slice(untried.indexOf(seed) + 1);
  }
  return null;
}

async function shrinkAll(
  threads: Threads,
  found: readonly SeedRun[],
  maxMs: number,
): Promise<readonly Shrunk[]> {
  const jobs = found.flatMap((run): ShrinkJob[] => {
    if (run.replay === null) return [];
    const { seed, configuration } = run.replay;
    return [{ kind: 'shrink', seed, configuration, maxMs }];
  });
  const all: Shrunk[] = [];
  await threads.run<ShrinkJob, Shrunk>(jobs, (shrunk) => all.push(shrunk) > 0);
  return all;
}

function reportOf(
  bug: Bug,
  ranges: readonly number[],
  { finds, ...rest }: SeedResults & Pick<BugReport, 'testVerdict' | 'wallMs' | 'cpuMs'>,
): BugReport {
  const searched = hasScenario(bug) ? ranges : [];
  const seeds = searched.map((range) => finds.find((find) => find.range === range)?.seeds ?? null);
  const seedsToFind = median(seeds);
  const caughtBy: Record<string, number> = {};
  for (const { checker } of finds) caughtBy[checker] = (caughtBy[checker] ?? 0) + 1;
  const asExpected =
    bug.checkers.length === 0 || finds.every(({ checker }) => bug.checkers.includes(checker));
  const ok = (seedsToFind !== null || !hasScenario(bug)) && (rest.testVerdict?.isCaught ?? true);
  return { ...bug, ok, seedsToFind, seeds, caughtBy, asExpected, finds, ...rest };
}

/**
 * Takes the lower middle value of an even count, so that the result is a measured value. Null sorts
 * last.
 */
function median(values: readonly (number | null)[]): number | null {
  const sorted = values.map((value) => value ?? Number.POSITIVE_INFINITY).sort((a, b) => a - b);
  const middle = sorted[(sorted.length - 1) >> 1] ?? Number.POSITIVE_INFINITY;
  return Number.isFinite(middle) ? middle : null;
}
