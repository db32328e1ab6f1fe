/** What an operator's order makes of a roll-out. */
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

/** The phases in which each order is taken. A flag that never had a roll-out counts as `cleared`. */
const TAKEN_IN: Readonly<Record<RolloutOrder['type'], readonly RolloutPhase[]>> = {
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
  clear: 'cleared',
} as const;

export interface GivenOrder {
  readonly order: RolloutOrder;
  readonly operator: string;
  /** The hosts of the group, and its leader. */
  readonly hosts: readonly string[];
  readonly leader: string | null;
}

export function obey(
  known: Rollout | undefined,
  given: GivenOrder,
  self: string,
): Outcome<Rollout> {
  const { order, operator } = given;
  const phase = known?.phase ?? 'cleared';
  if (!TAKEN_IN[order.type].includes(phase)) return failed(wrongMoment(order, phase));
  if (order.type === 'start' || known === undefined)
    return start((known?.run ?? 0) + 1, given, self);
  const ordered = { ...known, orders: known.orders + 1 };
  if (order.type === 'promote')
    return succeeded(atStep(ordered, known.step + 1, operator, order.type));
  return succeeded(decided(ordered, LEADS_TO[order.type], operator, order.type));
}

function start(
  run: number,
  { order, operator, hosts, leader }: GivenOrder,
  origin: string,
): Outcome<Rollout> {
  if (leader === null) {
    const hint = '"dwcp status" names the hosts that are not heard.';
    return failed(
      new DwcpError('ERR_DWCP_NO_QUORUM', 'no leader would judge the roll-out', { hint }),
    );
  }
  const { flag } = order;
  const terms = { ...DEFAULT_TERMS, ...('terms' in order && order.terms) };
  const cuts = terms.steps.map((percent) => cutFor(flag, hosts, percent));
  const blank = { orders: 0, step: 0, phase: 'soaking', decisions: [], moves: [] } as const;
  return succeeded(atStep({ flag, run, origin, terms, cuts, ...blank }, 0, operator, 'start'));
}

function wrongMoment({ type, flag }: RolloutOrder, phase: RolloutPhase): DwcpError {
  const state =
    phase === 'cleared' ? `${flag} has no roll-out` : `the roll-out of ${flag} is ${phase}`;
  const possible = Object.entries(TAKEN_IN).filter(([, phases]) => phases.includes(phase));
  return new DwcpError('ERR_DWCP_USAGE', `cannot ${type}: ${state}`, {
    hint: `Possible now: ${possible.map(([name]) => name).join(', ')}.`,
  });
}
