/**
 * Once the replicated log names the destination as the VM's owner, the source asks it repeatedly
 * until it confirms that the VM runs.
 */
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { isLive } from '../types.ts';
import { type SourceState, SWITCHOVER_OUTCOME_TIMEOUT_US } from './state.ts';

/** The retry interval when the cluster's log rejects a proposal or the peer does not answer. */
export const OUTCOME_QUERY_RETRY_US = 1_000_000;

/**
 * Waits for the destination to confirm that the VM runs there. The source keeps its stopped VM
 * process until then.
 */
export function awaitPeerResumeConfirmation(state: SourceState): void {
  const { to } = state.options;
  state.enterPhase('committed', `${to} owns the VM, waiting for confirmation that it runs there`);
  state.resumeConfirmationDeadlineUs = state.nowUs + SWITCHOVER_OUTCOME_TIMEOUT_US;
  state.setTimer('outcome', OUTCOME_QUERY_RETRY_US);
  if (!state.isLinkUp) return enterResumeUnconfirmed(state, `${to} is not connected`);
  if (state.options.isRestoredFrozen) askWhetherVmResumed(state);
}

export function enterResumeUnconfirmed(state: SourceState, why: string): void {
  const [message, hint] = describeUnconfirmed(state, why);
  state.failure = new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', message, { hint });
  // Put the hint into the progress text, because clients that watch a migration are shown no error
  // until it has failed.
  state.enterPhase('unconfirmed', `${message}. ${hint}`);
}

/** The advice for a stopped VM depends on the link, so call this when that changes. */
export function renewStoppedVmAdvice(state: SourceState): void {
  if (state.phase === 'unconfirmed' && !isLive(state.options.parameters))
    enterResumeUnconfirmed(state, '');
}

function describeUnconfirmed(
  { options: { parameters, to }, isLinkUp }: SourceState,
  why: string,
): readonly [message: string, hint: string] {
  const { guestName, epoch } = parameters;
  const owns = `${to} owns "${guestName}" now`;
  const claim = `If you are certain that ${to} is dead or powered off, run: ${shell`dwcp vm claim ${guestName} --host-is-fenced --from ${to}`}`;
  if (isLive(parameters))
    return [
      `${owns}, but has not confirmed that it runs there: ${why} (epoch ${epoch})`,
      `The VM's process on the source stays paused until ${to} answers. ${claim}`,
    ];
  const advice = isLinkUp
    ? `If that lasts, see the agent's log on ${to}.`
    : `${to} is not connected. ${claim}`;
  return [`${owns}, but has not put it in place yet`, `The VM cannot start until then. ${advice}`];
}

/**
 * Asks the destination whether the VM runs there. Called repeatedly, because the query or its
 * answer may be lost, and an unreachable destination may come back.
 */
export function askWhetherVmResumed(state: SourceState): void {
  state.send({ type: 'resumedQuery', ...(state.isPostcopy && { postcopy: true }) });
}
