import { checkDeterminism, type DeterminismReport } from '../determinism.ts';
import { type Replay, recordReplay } from '../replay.ts';
import type { Scenario } from '../world/scenario.ts';
import { type SimulateOptions, type SimulationResult, simulate } from '../world/simulate.ts';

/** One line of `dwcp sim run --json`. */
export interface SeedReport
  extends Omit<SimulationResult, 'configuration' | 'decisions' | 'fit' | 'history'> {
  /** The replay file, if the seed failed. */
  readonly replay: string | null;
  /** Null unless the seed ran twice. */
  readonly deterministic: boolean | null;
  readonly difference: DeterminismReport['difference'];
}

export interface SeedRunOptions {
  /** A built-in scenario's name, or the path of a module. */
  readonly scenario: string;
  readonly checkDeterminism: boolean;
  readonly commit: string;
  /** Whether a failing seed runs again to record a replay. Default true. */
  readonly records?: boolean;
  readonly simulate: Omit<SimulateOptions, 'seed'>;
}

export interface SeedRun {
  readonly report: SeedReport;
  /** Recorded only if the seed failed. */
  readonly replay: Replay | null;
}

export function runSeed<I, O>(
  scenario: Scenario<I, O>,
  seed: number,
  { records = true, ...options }: SeedRunOptions,
): SeedRun {
  const one = { ...options.simulate, seed };
  const twice = options.checkDeterminism ? checkDeterminism(scenario, one) : null;
  const result = twice?.result ?? simulate(scenario, one);
  const report = reportOf(result, twice);
  return { report, replay: result.ok || !records ? null : recordReplay(scenario, result, options) };
}

export function reportOf(
  result: SimulationResult,
  twice: DeterminismReport | null = null,
): SeedReport {
  const { scenario, seed, events, simulatedMs, wallMs, traceHash, faults, sometimes } = result;
  return {
    scenario,
    seed,
    ok: result.ok && twice?.equal !== false,
    events,
    simulatedMs,
    wallMs,
    traceHash,
    faults,
    sometimes,
    errors: result.errors,
    warnings: result.warnings,
    violation: result.violation,
    replay: null,
    unrecoverable: result.unrecoverable,
    deterministic: twice === null ? null : twice.equal,
    difference: twice?.difference ?? null,
  };
}
