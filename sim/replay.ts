/**
 * A recorded run. It repeats exactly on the same commit, and approximately on a later one, through
 * its labelled random draws.
 */
import { writeFileSync } from 'node:fs';
import { DwcpError } from '../src/util/errors.ts';
import { path } from '../src/util/input/schemas.ts';
import { validateInput } from '../src/util/input/validate.ts';
import type { DecisionLog } from './world/decisions.ts';
import { knownFaultKinds } from './world/fault-plan.ts';
import type { Scenario } from './world/scenario.ts';
import {
  type RunConfiguration,
  type SimulateOptions,
  type SimulationResult,
  simulate,
} from './world/simulate.ts';
import type { Violation } from './world/violation.ts';

/** The content of a replay file. */
export interface Replay {
  readonly format: 'dwcp-replay-1';
  /** The scenario as requested: a built-in name, or the path of a module. */
  readonly scenario: string;
  readonly commit: string;
  readonly nodeVersion: string;
  readonly seed: number;
  readonly configuration: RunConfiguration;
  readonly decisions: DecisionLog;
  readonly traceHash: string;
  readonly violation: Violation | null;
  /** The id of the museum bug that was planted. Absent for unpatched code. */
  readonly bug?: string;
}

/** Runs the seed again and records its random draws. */
export function recordReplay<I, O>(
  scenario: Scenario<I, O>,
  run: { readonly seed: number; readonly configuration: RunConfiguration },
  origin: Pick<Replay, 'scenario' | 'commit' | 'bug'>,
): Replay {
  const { seed, configuration } = run;
  return replayOf(simulate(scenario, { ...configuration, seed, recordDecisions: true }), origin);
}

/**
 * Writes a finished run to `file`, for `dwcp sim replay`, `shrink` and `view`. `scenario` is the
 * path or file URL of the JavaScript module that exports the run's `scenario`.
 */
export function writeReplay(
  result: SimulationResult,
  { file, scenario }: { readonly file: string; readonly scenario: string | URL },
): void {
  const module =
    scenario instanceof URL ? scenario.href : validateInput(path, 'scenario', scenario);
  const replay = replayOf(result, { scenario: module, commit: 'unknown' });
  writeFileSync(validateInput(path, 'file', file), `${JSON.stringify(replay)}\n`);
}

function replayOf(
  { seed, configuration, decisions, traceHash, violation }: SimulationResult,
  origin: Pick<Replay, 'scenario' | 'commit' | 'bug'>,
): Replay {
  const made = { format: 'dwcp-replay-1', ...origin, nodeVersion: process.version } as const;
  return { ...made, seed, configuration, decisions, traceHash, violation };
}

/** A repeated run, compared with its recording. */
export interface ReplayOutcome {
  readonly result: SimulationResult;
  /** True if the replay produced exactly the recorded events. */
  readonly sameTrace: boolean;
  /** True if the same checker failed as in the recording, or if neither run failed. */
  readonly reproduced: boolean;
}

/** Repeats a recorded run, and compares it with the recording. */
export function runReplay<I, O>(
  scenario: Scenario<I, O>,
  replay: Replay,
  options: Pick<SimulateOptions, 'onEvent' | 'witness'> = {},
): ReplayOutcome {
  const { seed, configuration, traceHash, violation } = replay;
  // A run that recorded no draws is repeated from its seed.
  const decisions = Object.keys(replay.decisions).length === 0 ? null : replay.decisions;
  const result = simulate(scenario, { ...configuration, ...options, seed, decisions });
  const reproduced = result.violation?.checker === violation?.checker;
  return { result, sameTrace: result.traceHash === traceHash, reproduced };
}

/** Parses a replay file's text. `where` names the file in errors. */
export function parseReplay(text: string, where: string): Replay {
  let parsed: Partial<Replay> | null;
  try {
    parsed = JSON.parse(text) as Partial<Replay> | null;
  } catch {
    parsed = null;
  }
  const { format, scenario, seed, configuration, decisions } = parsed ?? {};
  const isWhole =
    format === 'dwcp-replay-1' &&
    typeof scenario === 'string' &&
    Number.isSafeInteger(seed) &&
    Array.isArray(configuration?.plan?.faults) &&
    typeof configuration.workload === 'object' &&
    typeof configuration.timing === 'object' &&
    typeof decisions === 'object';
  if (isWhole) {
    checkFaults(configuration.plan.faults, where);
    return parsed as Replay;
  }
  throw new DwcpError('ERR_DWCP_PROTOCOL', `${where} is no replay file of this version`, {
    hint: 'A replay file is what "dwcp sim run" writes for a seed that fails.',
  });
}

/** Rejects unknown fault kinds. Skipping them would silently produce a different run. */
export function checkFaults(faults: readonly { readonly kind: string }[], where: string): void {
  const known: readonly string[] = knownFaultKinds;
  const unknown = faults.find(({ kind }) => !known.includes(kind));
  if (unknown === undefined) return;
  throw new DwcpError(
    'ERR_DWCP_USAGE',
    `${where} has a fault "${unknown.kind}", which is unknown`,
    {
      hint: `There are: ${known.join(', ')}.`,
    },
  );
}
