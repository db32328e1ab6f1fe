/**
 * Applies an operator's command, such as pause or abort, to the gradual roll-out of a feature flag.
 */
import type { RolloutOrder, RolloutPhase, RolloutTerms } from '../../ports/rollout.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { cutFor } from './buckets.ts';
import { atStep, decided, type Rollout } from './rollout.ts';

export const DEFAULT_TERMS: RolloutTerms = {
  steps: [10, 50, 100],
  soakMs: 3_600_000,
  minMoves: 20,
  tolerancePercent: 10,
};

type Phase = RolloutPhase | 'cleared';

/**
 * The phases of a feature flag's roll-out in which each operator command is allowed. A flag without
 * a roll-out counts as `cleared`.
 */
const TAKEN_IN: Readonly<Record<RolloutOrder['type'], readonly Phase[]>> = {
  start: ['completed', 'rolledBack', 'aborted', 'cleared'],
  pause: ['soaking', 'paused'],
  resume: ['paused'],
  promote: ['soaking', 'paused'],
  abort: ['soaking', 'paused', 'completed', 'rolledBack', 'aborted'],
  clear: ['completed', 'rolledBack', 'aborted'],
};
const LEADS_TO = {
  pause: 'paused',
  resume: 'soaking',
  abort: 'aborted',
} as const;

export interface GivenOrder {
  readonly order: RolloutOrder;
  readonly operator: string;
  /** The hosts of the cluster. */
  readonly hosts: readonly string[];
}

/**
 * Returns the state of a feature flag's roll-out after an operator's command. For both `known` and
 * the result, null means that the flag has no roll-out.
 */
export function obey(known: Rollout | null, given: GivenOrder): Outcome<Rollout | null> {
  const { order, operator } = given;
  const { type } = order;
  const phase = known?.phase ?? 'cleared';
  if (!TAKEN_IN[type].includes(phase)) return failed(wrongMoment(order, phase));
  if (type === 'start' || known === null) return succeeded(start(given));
  if (type === 'clear') return succeeded(null);
  if (type === 'promote') return succeeded(atStep(known, known.step + 1, operator, type));
  return succeeded(decided(known, LEADS_TO[type], operator, type));
}

function start({ order, operator, hosts }: GivenOrder): Rollout {
  const { flag } = order;
  const terms = { ...DEFAULT_TERMS, ...('terms' in order && order.terms) };
  const cuts = terms.steps.map((percent) => cutFor(flag, hosts, percent));
  const blank = { step: 0, phase: 'soaking', decisions: [], moves: [] } as const;
  return atStep({ flag, terms, cuts, ...blank }, 0, operator, 'start');
}

function wrongMoment({ type, flag }: RolloutOrder, phase: Phase): DwcpError {
  const state =
    phase === 'cleared' ? `${flag} has no roll-out` : `the roll-out of ${flag} is ${phase}`;
  const possible = Object.entries(TAKEN_IN).filter(([, phases]) => phases.includes(phase));
  return new DwcpError('ERR_DWCP_USAGE', `cannot ${type}: ${state}`, {
    hint: `The "dwcp rollout" commands allowed for this feature flag now are: ${possible.map(([name]) => name).join(', ')}.`,
  });
}
