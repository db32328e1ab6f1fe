/** The inputs, effects and phases of `Arrival`, the state machine of a destination QEMU. */
import type { ByteReceiveEvent } from '../../../ports/transport.ts';
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import type { Transitions } from '../../phases.ts';
import type { ProcessInput, QemuProcessEffect } from '../../vmm/machine.ts';

export type ArrivalPhase =
  /** Pages arrive in the RAM while the first QEMU is being started. */
  | 'starting'
  | 'receiving'
  /** The destination QEMU died, and another is being started. */
  | 'replacing'
  /**
   * QEMU has loaded the whole VM, and waits until the migration is committed in the replicated log.
   */
  | 'loaded'
  | 'resuming'
  /** Post-copy: QEMU was told to run the VM as soon as it has the device state. */
  | 'resumingEarly'
  /** The VM runs while its memory arrives. */
  | 'postcopy'
  /** The post-copy stream broke before the VM ran, so QEMU is being killed. */
  | 'killing'
  /** The migration failed: no QEMU on this host will run the VM. */
  | 'failed'
  /**
   * The migration is over, but a QEMU is still starting and must be waited for.
   */
  | 'closing'
  | 'closed';

export const ARRIVAL_TRANSITIONS: Transitions<ArrivalPhase> = {
  starting: ['receiving', 'failed', 'closing'],
  receiving: ['replacing', 'loaded', 'resumingEarly', 'failed', 'closed'],
  replacing: ['receiving', 'failed', 'closing'],
  loaded: ['resuming', 'failed', 'closed'],
  resuming: ['failed', 'closed'],
  resumingEarly: ['postcopy', 'killing', 'failed', 'closed'],
  killing: ['failed', 'closed'],
  postcopy: ['closed'],
  failed: ['closed'],
  closing: ['closed'],
  closed: [],
};

export type ArrivalTag =
  | 'cont'
  | 'lastChance'
  | 'kill'
  | 'failureReason'
  | 'announce'
  | 'includeSharedRam';

/** The ways to end a migration without resuming the VM. */
export type ArrivalEnding = 'arrivePaused' | 'suspend' | 'discard' | 'detach';

/**
 * A string says what QEMU did, such as "is gone". The caller turns it into an error and appends the
 * end of QEMU's log.
 */
export type ArrivalFailure = DwcpError | string;

/**
 * In these inputs, `canFeedReplacement` is true if a replacement QEMU could still get the whole VM.
 */
export type ArrivalInput =
  | Exclude<ProcessInput<ArrivalTag>, { readonly type: 'exited' }>
  | { readonly type: 'load' | 'resume' }
  | { readonly type: 'end'; readonly how: ArrivalEnding }
  | { readonly type: 'returned'; readonly bytes: Uint8Array }
  | {
      readonly type: 'streamEnded';
      readonly event: Extract<ByteReceiveEvent, { readonly type: 'closed' | 'failed' }>;
      readonly canFeedReplacement: boolean;
    }
  /**
   * `droppedStream`: the socket that delivers the migration stream to QEMU closed, but QEMU may
   * still be alive.
   */
  | {
      readonly type: 'exited' | 'droppedStream';
      readonly canFeedReplacement: boolean;
      /** Part of QEMU's stream was lost with it. Default false. */
      readonly hasStreamBegun?: boolean;
    }
  | {
      readonly type: 'relaunched';
      readonly outcome: Outcome<unknown>;
      readonly canFeedReplacement: boolean;
    }
  | { readonly type: 'reconnected' | 'revoked' | 'settled'; readonly outcome: Outcome<unknown> };

export type ArrivalEffect =
  | { readonly type: 'sendReturn'; readonly bytes: Uint8Array }
  /** Revokes the source's write access to the RAM. Answered by `revoked`. */
  | { readonly type: 'revoke' }
  /** Kills the current QEMU and starts another. Answered by `relaunched`. */
  | { readonly type: 'relaunch' }
  /**
   * Directs the migration stream to the replacement QEMU, and subscribes to its events. Answered by
   * `reconnected`.
   */
  | { readonly type: 'reconnect' }
  /** Records that the migration is over and the VM belongs to this host. Answered by `settled`. */
  | { readonly type: 'settle' }
  /** Checks whether QEMU is still alive. If not, the input `exited` follows. */
  | { readonly type: 'checkAlive' }
  /** Saves the digests of the received pages, because a running guest changes its memory. */
  | { readonly type: 'keepDigests' }
  | { readonly type: 'closeTransfers' | 'closeRam' | 'reportStarted' }
  | { readonly type: 'reportReplaced' | 'reportFailure'; readonly failure: ArrivalFailure }
  | { readonly type: 'answerLoad' | 'answerResume'; readonly failure: ArrivalFailure | null }
  | { readonly type: 'finish'; readonly how: ArrivalEnding };

export type AnyArrivalEffect = ArrivalEffect | QemuProcessEffect<ArrivalTag>;

export interface ArrivalOptions {
  readonly isDirect: boolean;
  /**
   * The received pages are in RAM that outlives the QEMU process, so a replacement QEMU can reuse
   * them.
   */
  readonly ramOutlivesQemu: boolean;
  /** The first QEMU is still being started, and `relaunched` will tell the outcome. */
  readonly isStarting?: boolean;
}
