/**
 * Applies an operator's command, such as pause or abort, to the gradual roll-out of a feature flag.
 */
import type { RolloutOrder, RolloutPhase, RolloutTerms } from '../../ports/rollout.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { bucketThresholdFor } from './buckets.ts';
import { advanceToStep, type Rollout, withDecision } from './rollout.ts';

export const DEFAULT_ROLLOUT_PARAMETERS: RolloutTerms = {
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
const ALLOWED_PHASES_BY_ORDER: Readonly<Record<RolloutOrder['type'], readonly Phase[]>> = {
  start: ['completed', 'rolledBack', 'aborted', 'cleared'],
  pause: ['soaking', 'paused'],
  resume: ['paused'],
  promote: ['soaking', 'paused'],
  abort: ['soaking', 'paused', 'completed', 'rolledBack', 'aborted'],
  clear: ['completed', 'rolledBack', 'aborted'],
};
const RESULTING_PHASE_BY_ORDER = {
  pause: 'paused',
  resume: 'soaking',
  abort: 'aborted',
} as const;

export interface OperatorOrder {
  readonly order: RolloutOrder;
  readonly operator: string;
  /** The hosts of the cluster. */
  readonly hosts: readonly string[];
}

/**
 * Returns the state of a feature flag's roll-out after an operator's command. For both `currentRollout` and
 * the result, null means that the flag has no roll-out.
 */
export function applyOrder(
  currentRollout: Rollout | null,
  givenOrder: OperatorOrder,
): Outcome<Rollout | null> {
  const { order, operator } = givenOrder;
  const { type } = order;
  const phase = currentRollout?.phase ?? 'cleared';
  if (!ALLOWED_PHASES_BY_ORDER[type].includes(phase)) return failed(wrongPhaseError(order, phase));
  if (type === 'start' || currentRollout === null) return succeeded(start(givenOrder));
  if (type === 'clear') return succeeded(null);
  if (type === 'promote')
    return succeeded(advanceToStep(currentRollout, currentRollout.step + 1, operator, type));
  return succeeded(withDecision(currentRollout, RESULTING_PHASE_BY_ORDER[type], operator, type));
}

function start({ order, operator, hosts }: OperatorOrder): Rollout {
  const { flag } = order;
  const parameters = { ...DEFAULT_ROLLOUT_PARAMETERS, ...('terms' in order && order.terms) };
  const bucketThresholds = parameters.steps.map((percent) =>
    bucketThresholdFor(flag, hosts, percent),
  );
  const initialProgress = { step: 0, phase: 'soaking', decisions: [], moves: [] } as const;
  return advanceToStep(
    { flag, terms: parameters, cuts: bucketThresholds, ...initialProgress },
    0,
    operator,
    'start',
  );
}

function wrongPhaseError({ type, flag }: RolloutOrder, phase: Phase): DwcpError {
  const state =
    phase === 'cleared' ? `${flag} has no roll-out` : `the roll-out of ${flag} is ${phase}`;
  const allowedCommands = Object.entries(ALLOWED_PHASES_BY_ORDER).filter(([, phases]) =>
    phases.includes(phase),
  );
  return new DwcpError('ERR_DWCP_USAGE', `cannot ${type}: ${state}`, {
    hint: `The "dwcp rollout" commands allowed for this feature flag now are: ${allowedCommands.map(([name]) => name).join(', ')}.`,
  });
}
