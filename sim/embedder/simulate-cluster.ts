/** The entry points for simulating an embedder's agent. */
import { type ShrinkOptions, type ShrinkResult, shrink } from '../shrink.ts';
import { inOwnTask } from '../world/promises.ts';
import type { Scenario } from '../world/scenario.ts';
import {
  configure,
  type SimulateOptions,
  type SimulationResult,
  simulate,
} from '../world/simulate.ts';
import { type ClusterOptions, checkOptions } from './options.ts';

/**
 * Runs `agent` on every host of a simulated cluster, under one seed and one fault plan. Rejects only
 * for invalid options: a failed run resolves with its `violation`.
 */
export async function simulateCluster<Fakes = void>(
  options: ClusterOptions<Fakes>,
): Promise<SimulationResult> {
  const { scenario, run } = await prepare(options);
  const result = await inOwnTask(() => simulate(scenario, run));
  for (const warning of result.warnings) warnOnce(warning);
  return result;
}

const WARNINGS_MAX = 20;
const warned = new Set<string>();

/** A property test looks only at the violation, so the warnings must reach its reader otherwise. */
function warnOnce(warning: string): void {
  if (warned.has(warning) || warned.size === WARNINGS_MAX) return;
  warned.add(warning);
  process.emitWarning(`in a simulated run, ${warning}`, 'DwcpSimulationWarning');
}

/** Removes faults from a failing run while the same checker fails. Null if the run passes. */
export async function shrinkCluster<Fakes = void>(
  options: ClusterOptions<Fakes>,
  limits: ShrinkOptions = { maxMs: 60_000, maxRuns: 1_000 },
): Promise<ShrinkResult | null> {
  const { scenario, run } = await prepare(options);
  const configuration = configure(scenario, run);
  return inOwnTask(() => shrink(scenario, { seed: run.seed, configuration }, limits));
}

async function prepare<Fakes>(
  options: ClusterOptions<Fakes>,
): Promise<{ scenario: Scenario; run: SimulateOptions }> {
  // Loading whole nodes takes most of a second, which other users of `dwcp/sim` should not pay.
  const { clusterScenario } = await import('./scenario.ts');
  checkOptions(options);
  const { seed, plan } = options;
  return {
    scenario: clusterScenario(options),
    run: plan === undefined ? { seed } : { seed, plan },
  };
}
