/** What an operator reads from an error. */
import type { Outcome } from '../../../src/util/errors.ts';
import type { SimHost } from '../../world/world.ts';
import type { Command, ResultOf } from './commands.ts';
import type { Operator } from './operator.ts';
import type { Script } from './script.ts';

/** The message and the hint. Empty after a success. */
export function errorTextOf(outcome: Outcome<unknown>): string {
  return outcome.ok ? '' : `${outcome.error.message}. ${outcome.error.hint ?? ''}`;
}

/** The host whose name follows `text` in the error. */
export function hostNamedInError(
  op: Operator,
  text: string,
  outcome: Outcome<unknown>,
): SimHost | null {
  const name = new RegExp(`${text} "?(host-\\d+)`).exec(errorTextOf(outcome))?.[1];
  return name === undefined ? null : op.site.world.hostNamed(name);
}

export function needsConsent(outcome: Outcome<unknown>): boolean {
  return !outcome.ok && outcome.error.code === 'ERR_DWCP_CONSENT';
}

/** The voters that `dwcp status` on `host` names, and whose agents answer. */
export function otherVoters(op: Operator, host: SimHost): readonly SimHost[] {
  const voters = op.status(host)?.voters ?? [];
  return op.agents.filter((other) => other !== host && voters.includes(other.name));
}

/**
 * Runs the command on `host`. If it needs consent, repeats it on one voter after another until it
 * succeeds.
 */
export function* withConsent<C extends Command>(
  op: Operator,
  host: SimHost,
  command: C,
): Script<Outcome<ResultOf<C['type']>>> {
  let outcome = yield* op.run(host, command);
  for (const voter of needsConsent(outcome) ? otherVoters(op, host) : []) {
    outcome = yield* op.run(voter, command);
    if (outcome.ok) break;
  }
  return outcome;
}

/**
 * Tests whether `host` can commit, by undefining a VM that does not exist: an agent reports an
 * unknown VM only after asking the log.
 */
export function* canCommit(op: Operator, host: SimHost): Script<boolean> {
  const outcome = yield* op.run(host, { type: 'define', vm: 'nothing', spec: null });
  return !outcome.ok && outcome.error.code === 'ERR_DWCP_GUEST_UNKNOWN';
}
