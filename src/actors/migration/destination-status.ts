/** Builds the destination's status of a migration from what the source reports about its rounds. */

import type { HoldStatus } from '../../api.ts';
import { EMPTY_TRANSFER_PROGRESS } from '../../ports/hypervisor/outgoing.ts';
import {
  type DestinationResult,
  type DestinationStateMachine,
  initialParameters,
  vmNameAndEpoch,
} from '../../protocols/migration/destination.ts';
import type { MigrationMessage } from '../../protocols/migration/types.ts';
import { toProblem } from '../view/view.ts';
import type { DestinationSessionOptions } from './destination-options.ts';
import { finalPhase, PUBLIC_PHASE_OF_DESTINATION } from './progress.ts';
import type { SessionStatus } from './shell.ts';

type RoundDone = MigrationMessage & { type: 'roundDone' };

export class DestinationStatusBuilder {
  readonly #options: DestinationSessionOptions;
  readonly #machine: DestinationStateMachine;
  #lastRoundReport: RoundDone | null = null;

  constructor(options: DestinationSessionOptions, machine: DestinationStateMachine) {
    this.#options = options;
    this.#machine = machine;
  }

  get isHeld(): boolean {
    return initialParameters(this.#options.begin)?.isHeld === true;
  }

  recordRoundDone(message: RoundDone): void {
    this.#lastRoundReport = message;
  }

  status(result: DestinationResult | null, isLinked: boolean): SessionStatus {
    const { migrationId, from, to, begin } = this.#options;
    const { phase, reason, failure, isCancelled } = this.#machine;
    const shownPhase =
      isCancelled && phase === 'discarding' ? 'cancelled' : PUBLIC_PHASE_OF_DESTINATION[phase];
    const totalBytes = initialParameters(begin)?.memoryBytes ?? 0;
    // The source reports only whole rounds, so all is left until the first one has ended.
    const { round = 0, remainingBytes = totalBytes } = this.#lastRoundReport ?? {};
    return {
      ...EMPTY_TRANSFER_PROGRESS,
      remainingBytes: phase === 'preparing' || phase === 'receiving' ? remainingBytes : 0,
      migrationId,
      guest: vmNameAndEpoch(begin).guestName,
      from,
      to,
      side: 'destination',
      phase: result === null ? shownPhase : finalPhase(result),
      round,
      totalBytes,
      goodputBytesPerSec: 0,
      etaMs: null,
      reason,
      hold: this.#holdStatus(isLinked),
      error: toProblem(result?.type === 'refused' ? result.error : failure),
      receipt: null,
    };
  }

  #holdStatus(isLinked: boolean): HoldStatus | null {
    const { cutoverAt = null } = initialParameters(this.#options.begin) ?? {};
    const { phase } = this.#machine;
    if (!this.isHeld || phase === 'discarding' || phase === 'finished') return null;
    const isCuttingOver = phase !== 'preparing' && phase !== 'receiving';
    const reportedDowntimeMs = this.#lastRoundReport?.heldDowntimeMs ?? null;
    const isHolding = phase === 'receiving' && reportedDowntimeMs !== null;
    const downtimeMs = isHolding && isLinked ? reportedDowntimeMs : null;
    return { isHolding, downtimeMs, cutoverAt, isCuttingOver, problem: null };
  }
}
