/**
 * `dwcp sim museum`: plants known bugs, runs the tests that must catch them, and counts the seeds
 * that the simulator needs to find each.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import type { SingleBar } from 'cli-progress';
import type { Command } from 'commander';
import { type Bug, findBug, MISTAKE, readBugs } from '../../../../sim/museum/bug.ts';
import type { BugReport } from '../../../../sim/museum/museum.ts';
import type { Replay } from '../../../../sim/replay.ts';
import { currentGitCommit } from '../../../system/commit.ts';
import { DwcpError } from '../../../util/errors.ts';
import { addCommand, type JsonOption, printLine, printResult } from '../../output.ts';
import { createProgressBar } from '../../progress-bar.ts';
import { parseCount, selectShard } from '../../sim/seeds.ts';
import { loadSimTools } from '../../sim/tools.ts';

interface MuseumOptions extends JsonOption {
  readonly only?: string;
  readonly mistakes?: true;
  readonly skipTestOnly?: true;
  readonly shard?: string;
  readonly ranges?: string;
  readonly range?: string;
  readonly maxSeeds?: string;
  readonly workers?: string;
  readonly bugSeconds?: string;
  readonly shrink?: true;
  readonly shrinkMs?: string;
  readonly out?: string;
}

export function addMuseumCommand(sim: Command): void {
  const example = 'dwcp sim museum --only read-before-applied --shrink';
  const what = 'inject known bugs and count the seeds needed to find each';
  addCommand(sim, 'museum', `${what}; exits 1 when one is missed`, example)
    .option('--only <id,...>', 'these bugs only')
    .option('--mistakes', 'inject the mistakes made on purpose instead of the historical bugs')
    .option('--skip-test-only', 'run no tests, and leave out the bugs that only a test finds')
    .option('--shard <i/n>', 'only the i-th of n parts of the bugs')
    .option('--ranges <n>', 'number of seed ranges; the median is reported (default: 5)')
    .option('--range <n>', 'run only the n-th range')
    .option('--max-seeds <n>', 'seeds per range (default: 2000)')
    .option('--bug-seconds <n>', 'time to search for one bug, over all ranges (default: unlimited)')
    .option('--workers <n>', 'threads (default: one per core)')
    .option('--shrink', 'shrink every failing run')
    .option('--shrink-ms <n>', 'time limit for shrinking one run (default: 60000)')
    .option('--out <dir>', 'directory for replay files')
    .action(async (options: MuseumOptions) => {
      const { runMuseum } = await loadSimTools();
      const shardBugs = selectShard(options.shard, selectBugs(options));
      const seedsMax = parseCount(options.maxSeeds, 2_000, '--max-seeds');
      const bar = startProgressBar(shardBugs.length, options);
      const { out } = options;
      let finishedCount = 0;
      const summary = await runMuseum({
        bugs: shardBugs,
        seedsMax,
        commit: currentGitCommit(),
        ranges: selectedSeedRangeIndexes(options),
        workers: parseCount(options.workers, availableParallelism(), '--workers'),
        budgetMs:
          options.bugSeconds === undefined
            ? null
            : parseCount(options.bugSeconds, 60, '--bug-seconds') * 1_000,
        shrinkMs:
          options.shrink === true ? parseCount(options.shrinkMs, 60_000, '--shrink-ms') : null,
        onSeed: ({ id }, seeds) => bar?.update(finishedCount, { id, seeds }),
        onFind: out === undefined ? null : (_, replay) => saveReplay(out, replay),
        onBug: (report) => {
          finishedCount += 1;
          bar?.update(finishedCount, { id: report.id, seeds: 0 });
          const text = options.json ? JSON.stringify(report) : describeBugReport(report);
          printLine(text);
        },
      });
      bar?.stop();
      const { missed, seedsToFind, shrink, wallMs } = summary;
      const bugCountText = `${shardBugs.length - missed.length} of ${shardBugs.length} bugs found`;
      const shrinkLines =
        shrink === null
          ? []
          : [
              `shrunk to ${formatPercent(shrink.ratioMedian)} of the faults, in at most ${shrink.msMax} ms`,
            ];
      const lines = [
        ...missed.map((id) => `MISSED ${id}`),
        `${bugCountText}, median of medians ${seedsToFind ?? 'none'} seeds, ${wallMs} ms`,
      ];
      printResult(options, summary, [...lines, ...shrinkLines].join('\n'));
      if (!summary.ok) process.exitCode = 1;
    });
}

function selectedSeedRangeIndexes({ range, ranges }: MuseumOptions): readonly number[] {
  if (range !== undefined) return [parseCount(range, 1, '--range') - 1];
  return [...new Array(parseCount(ranges, 5, '--ranges')).keys()];
}

function selectBugs({ only, mistakes, skipTestOnly }: MuseumOptions): readonly Bug[] {
  const all = readBugs();
  const named =
    only?.split(',').map((id) => findBug(all, id)) ??
    all.filter(({ source }) => (source === MISTAKE) === (mistakes === true));
  if (skipTestOnly !== true) return named;
  const searchable = named.filter(({ scenario }) => scenario !== null);
  if (searchable.length > 0) return searchable.map((bug) => ({ ...bug, test: null }));
  throw new DwcpError('ERR_DWCP_USAGE', '--skip-test-only leaves no bug to search for', {
    hint: 'Leave that option out to run their tests.',
  });
}

function startProgressBar(count: number, { json }: JsonOption): SingleBar | null {
  if (!process.stderr.isTTY || json === true) return null;
  const format = '{bar} {value}/{total} bugs | {id}: {seeds} seeds';
  const bar = createProgressBar({ format });
  bar.start(count, 0, { id: '', seeds: 0 });
  return bar;
}

function describeBugReport(report: BugReport): string {
  const { id, story, source, test, testVerdict, scenario, cleanFails } = report;
  const verdict = testVerdict?.isCaught ? 'caught' : 'MISSED';
  return [
    ...(scenario === null ? [] : [`${id}: ${describeSearch(report)}`]),
    ...(test === null ? [] : [`${id}: ${verdict} by ${test.file}`, `  ${testVerdict?.output}`]),
    `  ${story}`,
    `  ${source}`,
    ...(cleanFails.length === 0 ? [] : [`  clean code fails too: seeds ${cleanFails.join(', ')}`]),
  ].join('\n');
}

function describeSearch({ seeds, tried, seedsToFind, caughtBy, scenario }: BugReport): string {
  const checkerCountTexts = Object.entries(caughtBy).map(
    ([checker, count]) => `${checker} ${count}`,
  );
  const seedsToFindBugText = seeds.map((each, at) => each ?? `missed in ${tried[at]}`).join(', ');
  const median = seedsToFind === null ? 'MISSED' : `${seedsToFind} seeds`;
  return `${median} (${seedsToFindBugText}) at depth ${scenario}, by ${checkerCountTexts.join(', ') || 'nobody'}`;
}

function saveReplay(directory: string, replay: Replay): void {
  mkdirSync(directory, { recursive: true });
  const file = join(directory, `dwcp-replay-${replay.bug}-${replay.seed}.json`);
  writeFileSync(file, `${JSON.stringify(replay)}\n`);
}

function formatPercent(ratio: number): string {
  return `${Math.round(ratio * 100)} %`;
}
