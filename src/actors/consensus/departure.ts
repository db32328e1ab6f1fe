/**
 * Shuts down a host that was removed from the cluster, once `protocols/consensus/departure.ts`
 * allows it.
 *
 *   watching -> leaving (checked again) -> local VMs killed -> removal persisted -> halted
 */
import type { Storage } from '../../ports/storage.ts';
import {
  type DepartureDecision,
  type DepartureFacts,
  decideDeparture,
} from '../../protocols/consensus/departure.ts';
import { DwcpError } from '../../util/errors.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { AppliedLog } from './applied-log.ts';
import { hostRemovedError, storeDismissedMarker } from './owner-records.ts';

export interface DepartureOptions {
  readonly host: string;
  readonly log: AppliedLog;
  readonly storage: Storage;
  readonly facts: () => Omit<DepartureFacts, 'leaderlessUs'>;
  readonly onHalt: (error: DwcpError) => void;
}

export interface DepartureMessage {
  readonly type: 'poll';
}

const POLL_INTERVAL_US = 100_000;
/**
 * How long a removed host waits before shutting down, so that the reply to the operator's `host
 * leave` command is still delivered.
 */
const SHUTDOWN_DELAY_US = 1_000_000;

export function departureActor(
  options: DepartureOptions,
): SpawnOptions<ClusterDepartureActor, DepartureMessage> {
  return {
    name: 'departure',
    mailboxLimit: 1,
    initialState: () => new ClusterDepartureActor(options),
    behavior: (actor, _, context) => {
      actor.check(context);
      return actor;
    },
  };
}

class ClusterDepartureActor {
  readonly #options: DepartureOptions;
  #leaderlessSinceUs: number | null = null;
  #leavingSinceUs: number | null = null;
  #isShuttingDown = false;

  constructor(options: DepartureOptions) {
    this.#options = options;
  }

  check(context: ActorContext<DepartureMessage>): void {
    if (this.#isShuttingDown) return;
    const { log } = this.#options;
    const nowUs = context.nowUs();
    const facts = this.#options.facts();
    const isRemovedAndLeaderless = facts.isDismissed && log.group().leader === null;
    this.#leaderlessSinceUs = isRemovedAndLeaderless ? (this.#leaderlessSinceUs ?? nowUs) : null;
    const leaderlessUs = nowUs - (this.#leaderlessSinceUs ?? nowUs);
    const decision = decideDeparture({ ...facts, leaderlessUs });
    log.isLeaving = decision !== 'stay';
    this.#leavingSinceUs = log.isLeaving ? (this.#leavingSinceUs ?? nowUs) : null;
    if (this.#leavingSinceUs !== null && nowUs - this.#leavingSinceUs >= SHUTDOWN_DELAY_US) {
      this.#isShuttingDown = true;
      return context.effect(() => log.cleanUpBeforeLeaving(() => this.#halt(decision)));
    }
    if (!facts.isDismissed && !log.isLeaving) return;
    context.setTimer('poll', nowUs + POLL_INTERVAL_US, { type: 'poll' });
  }

  #halt(decision: DepartureDecision): void {
    const { host, storage, onHalt } = this.#options;
    if (decision === 'giveUp') return onHalt(removalUnconfirmedError(host));
    storeDismissedMarker(storage, () => onHalt(hostRemovedError(host)));
  }
}

function removalUnconfirmedError(host: string): DwcpError {
  const what = `${hostRemovedError(host).message}, so its agent stops; but no remaining voter has confirmed the removal, and the cluster may still need this host for a quorum`;
  return new DwcpError('ERR_DWCP_CONFIG', what, {
    hint: 'If "dwcp status" on the other voters shows a leader, nothing is left to do. Otherwise start this agent again, with the same data directory.',
  });
}
