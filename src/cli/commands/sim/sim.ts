/**
 * `dwcp sim`: runs and replays simulations. The simulator in `sim/` is imported on demand, and
 * before any scenario, because it installs the traps that detect non-deterministic calls.
 */

import { mkdirSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { basename, join } from 'node:path';
import type { SingleBar } from 'cli-progress';
import type { Command } from 'commander';
import type { SeedReport } from '../../../../sim/campaign/seed-run.ts';
import type { Replay } from '../../../../sim/replay.ts';
import type { ReplayFit } from '../../../../sim/world/decisions.ts';
import type { SimEvent } from '../../../../sim/world/event-queue.ts';
import type { SimulateOptions } from '../../../../sim/world/simulate.ts';
import { currentGitCommit } from '../../../system/commit.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { readText, writeText } from '../../files.ts';
import {
  addCommand,
  formatTable,
  type JsonOption,
  printJson,
  printLine,
  printNote,
  printResult,
} from '../../output.ts';
import { createProgressBar } from '../../progress-bar.ts';
import { describeCoverage } from '../../sim/coverage.ts';
import { openReplay } from '../../sim/replay-file.ts';
import { parseCount, parseSeeds, selectShard } from '../../sim/seeds.ts';
import { loadSimTools } from '../../sim/tools.ts';
import { addViewCommand } from '../../sim/view.ts';
import { addMuseumCommand } from './sim-museum.ts';
import { addTwinsCommand } from './sim-twins.ts';

export function addSimCommands(program: Command): void {
  const sim = program
    .command('sim')
    .description('run the deterministic cluster simulator')
    .addHelpText('after', '\nExample:\n  dwcp sim run register --seeds 1..200');
  addListCommand(sim);
  addRunCommand(sim);
  addReplayCommand(sim);
  addShrinkCommand(sim);
  addViewCommand(sim);
  addMuseumCommand(sim);
  addTwinsCommand(sim);
  addCheckCommand(sim);
}

function addListCommand(sim: Command): void {
  const example = 'dwcp sim list --json';
  addCommand(sim, 'list', 'list the scenarios', example).action(async (options: JsonOption) => {
    const { loadScenarios } = await loadSimTools();
    const list = (await loadScenarios()).map(({ name, describe, depth, hosts, faults }) => {
      const what = { describe: describe ?? '', depth: depth ?? '' };
      return { name, ...what, hosts, faults: faults ?? [] };
    });
    const rows = list.map(({ name, depth, hosts, describe }) => {
      return [name, depth, String(hosts), describe];
    });
    printResult(options, list, formatTable(['SCENARIO', 'DEPTH', 'HOSTS', 'WHAT'], rows));
  });
}

interface RunOptions extends JsonOption {
  readonly seed?: string;
  readonly seeds?: string;
  readonly shard?: string;
  readonly workers?: string;
  readonly checkDeterminism?: true;
  readonly chaosMs?: string;
  readonly operations?: string;
  readonly out: string;
}

function addRunCommand(sim: Command): void {
  const example = 'dwcp sim run register --seeds 1..200 --check-determinism';
  addCommand(sim, 'run <scenario>', 'run one seed or many; exits 1 when one fails', example)
    .option('--seed <n>', 'one seed')
    .option('--seeds <a..b>', 'a range of seeds, both ends included, or a list such as 7,20..30')
    .option('--shard <i/n>', 'only the i-th of n parts of the range')
    .option('--workers <n>', 'threads (default: one per core)')
    .option('--check-determinism', 'run every seed twice and compare every event')
    .option('--chaos-ms <n>', 'simulated time with faults (default: per scenario, else 60000)')
    .option('--operations <n>', 'total client operations (default: per scenario, else 1000)')
    .option('--out <dir>', 'directory for replay files of failing seeds', '.')
    .action(async (name: string, options: RunOptions) => {
      const { runCampaign } = await loadSimTools();
      const seeds = selectedSeeds(options);
      const bar = startProgressBar(seeds.length, options);
      const summary = await runCampaign({
        scenario: name,
        seeds,
        simulate: parseSimulateOptions(options),
        commit: currentGitCommit(),
        checkDeterminism: options.checkDeterminism === true,
        workers: parseCount(options.workers, availableParallelism(), '--workers'),
        onSeed: (report, replay) => {
          const file = replay === null ? null : writeReplay(options.out, replay);
          const line = { ...report, replay: file };
          bar?.increment();
          if (options.json) printJson(line);
          else if (!report.ok || seeds.length === 1) printLine(describeSeed(line));
        },
      });
      bar?.stop();
      const missedProbeLines = summary.missed.map((label) => `never seen: ${label}`);
      const seedCountText = `${summary.seeds - summary.failed.length} of ${summary.seeds} seeds ok`;
      const events = `${summary.events} events, ${summary.simulatedMs} simulated ms`;
      const total = `${seedCountText}, ${events}, ${summary.wallMs} ms`;
      const text = [...describeCoverage(summary), ...missedProbeLines, total].join('\n');
      printResult(options, summary, text);
      if (!summary.ok) process.exitCode = 1;
    });
}

function addReplayCommand(sim: Command): void {
  const example = 'dwcp sim replay dwcp-replay-register-7.json';
  addCommand(sim, 'replay <file>', 'repeat a failing run; exits 1 when it fails again', example)
    .option('--trace <file>', 'write every event as NDJSON')
    .action(async (file: string, options: JsonOption & { readonly trace?: string }) => {
      using opened = await openReplay(file);
      const { tools, replay, scenario } = opened;
      const { inOwnTask, runReplay, reportOf, toPlain } = tools;
      const lines: string[] = [];
      const onEvent = ({ atUs, kind, actor, data }: SimEvent): void => {
        if (options.trace === undefined) return;
        lines.push(`${JSON.stringify({ atUs, kind, actor, data: toPlain(data) })}\n`);
      };
      const { result, sameTrace, reproduced } = await inOwnTask(() =>
        runReplay(scenario, replay, { onEvent }),
      );
      if (options.trace !== undefined) writeText(options.trace, lines.join(''));
      const document = {
        ...reportOf(result),
        replay: file,
        reproduced,
        sameTrace,
        fit: result.fit,
      };
      const traceComparisonText = sameTrace ? 'the same events' : 'other events';
      const outcome = reproduced ? 'the same outcome' : 'another outcome';
      const summary = [
        describeSeed({ ...document, replay: null }),
        `${traceComparisonText}, ${outcome}`,
      ];
      printResult(
        options,
        document,
        [...summary, ...describeReplayMismatch(result.fit)].join('\n'),
      );
      if (!result.ok) process.exitCode = 1;
    });
}

interface ShrinkOptions extends JsonOption {
  readonly out?: string;
  readonly maxMs?: string;
}

function addShrinkCommand(sim: Command): void {
  const example = 'dwcp sim shrink dwcp-replay-register-7.json';
  addCommand(sim, 'shrink <file>', 'minimize a failing run; writes FILE.small.json', example)
    .option('--out <file>', 'output file')
    .option('--max-ms <n>', 'time limit (default: 60000)')
    .action(async (file: string, options: ShrinkOptions) => {
      using opened = await openReplay(file);
      const { tools, replay, scenario } = opened;
      const { inOwnTask, recordReplay, shrink } = tools;
      const maxMs = parseCount(options.maxMs, 60_000, '--max-ms');
      const onProgress = (faultCount: number, runs: number): void => {
        printNote(`${faultCount} faults after ${runs} runs`);
      };
      const shrinkResult = await inOwnTask(() =>
        shrink(scenario, replay, { maxMs, maxRuns: Number.POSITIVE_INFINITY, onProgress }),
      );
      if (shrinkResult === null) {
        throw new DwcpError(
          'ERR_DWCP_USAGE',
          `there is no failure to minimize: the simulation recorded in ${file} does not fail on this commit`,
          {
            hint: `It was recorded at commit ${replay.commit}. Check that commit out to shrink it.`,
          },
        );
      }
      const { scenario: name, bug } = replay;
      const bugField = bug === undefined ? {} : { bug };
      const origin = { scenario: name, commit: currentGitCommit(), ...bugField };
      const run = { ...shrinkResult, seed: replay.seed };
      const shrunkReplay = await inOwnTask(() => recordReplay(scenario, run, origin));
      const out = options.out ?? `${file.replace(/\.json$/, '')}.small.json`;
      writeText(out, `${JSON.stringify(shrunkReplay)}\n`);
      const { runs, faultsBefore, faultsAfter, isCutShort, result, configuration } = shrinkResult;
      const { violation, events } = result;
      const counts = { runs, faultsBefore, faultsAfter, isCutShort, events };
      const { plan, workload } = configuration;
      const document = { scenario: replay.scenario, seed: replay.seed, ...counts, violation };
      const faultLines = plan.faults.map((fault) => `  ${JSON.stringify(fault)}`);
      const summaryText = [
        `${faultsBefore} faults became ${faultsAfter}, in ${runs} runs: ${violation?.message}`,
        ...faultLines,
        ...(isCutShort
          ? [
              `Time ran out, so fewer faults may fail too. To go on: ${shell`npx dwcp sim shrink ${out}`}`,
            ]
          : []),
        shell`npx dwcp sim replay ${out}`,
      ].join('\n');
      printResult(options, { ...document, plan, workload, replay: out }, summaryText);
    });
}

function addCheckCommand(sim: Command): void {
  const example = 'dwcp sim check kv history.ndjson';
  const what = 'check an NDJSON history with a checker: register, cas-register, kv or ownership';
  addCommand(sim, 'check <checker> <file>', what, example)
    .option('--max-ms <n>', 'time limit (default: 10000)')
    .action(async (checker: string, file: string, options: JsonOption & { maxMs?: string }) => {
      const { checkHistory } = await loadSimTools();
      const maxMs = parseCount(options.maxMs, 10_000, '--max-ms');
      const verdict = checkHistory(checker, readText(file), { file, maxMs });
      const counterexampleText =
        verdict.witness === null ? '' : `\n${JSON.stringify(verdict.witness, null, 2)}`;
      printResult(options, verdict, `${verdict.verdict}${counterexampleText}`);
      if (!verdict.ok) process.exitCode = 1;
    });
}

/**
 * Returns a line that counts the random draws in which a replay differed from its recording, as
 * happens after a code change. Empty if there were none.
 */
function describeReplayMismatch(fit: ReplayFit | null): readonly string[] {
  if (fit === null || fit.missing + fit.unused + fit.newLabels.length === 0) return [];
  const { missing, unused, newLabels } = fit;
  return [
    `${missing} random draws were not recorded, ${newLabels.length} labels are new, and ${unused} recorded draws were not used`,
  ];
}

function selectedSeeds({ seed, seeds, shard }: RunOptions): readonly number[] {
  if ((seed === undefined) === (seeds === undefined)) {
    throw new DwcpError('ERR_DWCP_USAGE', 'sim run needs either --seed or --seeds, but not both', {
      hint: 'For example --seed 7, or --seeds 1..200.',
    });
  }
  return selectShard(shard, parseSeeds(seed ?? seeds ?? ''));
}

function parseSimulateOptions({ chaosMs, operations }: RunOptions): Omit<SimulateOptions, 'seed'> {
  const ms = parseCount(chaosMs, 0, '--chaos-ms');
  const count = parseCount(operations, 0, '--operations');
  return {
    ...(ms === 0 ? {} : { timing: { chaosUs: ms * 1_000 } }),
    ...(count === 0 ? {} : { workload: { operations: count } }),
  };
}

function startProgressBar(seedCount: number, { json }: JsonOption): SingleBar | null {
  if (!process.stderr.isTTY || json === true || seedCount === 1) return null;
  const format = '{bar} {percentage}% | {value}/{total} seeds | {eta_formatted} to go';
  const bar = createProgressBar({ format });
  bar.start(seedCount, 0);
  return bar;
}

function describeSeed(report: SeedReport): string {
  const { seed, ok, events, simulatedMs, wallMs, violation, difference, traceHash } = report;
  const head = `seed ${seed}: ${ok ? 'ok' : 'FAILED'}, ${events} events, ${simulatedMs} simulated ms`;
  const violationLines = violation === null ? [] : [`  ${violation.checker}: ${violation.message}`];
  const differenceLines =
    difference === null ? [] : [`  two runs differ at event ${JSON.stringify(difference)}`];
  const replayCommands =
    report.replay === null
      ? []
      : [
          `  ${shell`npx dwcp sim replay ${report.replay}`}`,
          `  ${shell`npx dwcp sim shrink ${report.replay}`}`,
        ];
  return [
    `${head} in ${wallMs} ms, trace ${traceHash}`,
    ...violationLines,
    ...differenceLines,
    ...replayCommands,
  ].join('\n');
}

function writeReplay(directory: string, replay: Replay): string {
  mkdirSync(directory, { recursive: true });
  const name = basename(replay.scenario)
    .replace(/\.[cm]?js$/, '')
    .replace(/[^A-Za-z0-9-]/g, '-');
  const file = join(directory, `dwcp-replay-${name}-${replay.seed}.json`);
  writeFileSync(file, `${JSON.stringify(replay)}\n`);
  return file;
}
