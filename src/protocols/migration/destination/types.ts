/** Inputs, effects and results of the destination's half of a migration. */

import type { GuestReference, IncomingEndpoint } from '../../../ports/hypervisor.ts';
import type { Digests } from '../../../ports/memory.ts';
import type { SlowProcessReport } from '../../../ports/vmm/progress.ts';
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import type {
  ArrivalRecord,
  CommonEffect,
  CommonInput,
  EarlyDigestBlock,
  IncomingMigrationRecord,
  MigrationParameters,
} from '../types.ts';

export type DestinationPhase =
  | 'idle'
  | 'preparing'
  | 'receiving'
  | 'loading'
  | 'loaded'
  /**
   * The source has frozen the VM. From now on only the replicated log decides where the VM runs.
   */
  | 'arriving'
  | 'committing'
  | 'resuming'
  | 'committed'
  | 'discarding'
  | 'finished';

export interface PreparedGuest {
  readonly endpoint: IncomingEndpoint;
  /** Not to be read while the endpoint says `isStarting`: it then comes with `incomingStarted`. */
  readonly reference: GuestReference;
  readonly pages?: { readonly keepsPages: boolean } | undefined;
}

export type DestinationInput =
  | CommonInput
  | { readonly type: 'start' }
  | { readonly type: 'programAnswered'; readonly outcome: Outcome<void> }
  | { readonly type: 'prepared'; readonly outcome: Outcome<PreparedGuest> }
  | {
      readonly type: 'hashReceived';
      readonly firstPage: number;
      readonly outcome: Outcome<Uint8Array>;
    }
  | { readonly type: 'rechecked'; readonly serial: number; readonly outcome: Outcome<void> }
  | { readonly type: 'loaded'; readonly outcome: Outcome<void> }
  | { readonly type: 'resumed'; readonly outcome: Outcome<GuestReference> }
  | { readonly type: 'discarded'; readonly outcome: Outcome<void> }
  | { readonly type: 'digests'; readonly firstPage: number; readonly outcome: Outcome<Digests> }
  | {
      readonly type: 'earlyDigests';
      readonly block: EarlyDigestBlock;
      readonly outcome: Outcome<Digests>;
    }
  /** Without `slowProcess`, it is the embedder's program that takes long. */
  | { readonly type: 'incomingProgress'; readonly slowProcess?: SlowProcessReport }
  | { readonly type: 'incomingStarted'; readonly reference: GuestReference }
  | { readonly type: 'incomingFailed'; readonly error: DwcpError }
  | {
      readonly type: 'incomingReplaced';
      readonly reference: GuestReference;
      readonly reason: string;
    }
  | { readonly type: 'cancel' };

export type OpenIncomingEffect =
  | { readonly type: 'prepareIncoming'; readonly parameters: MigrationParameters }
  /** Continues a partly received VM over the current link. Answered with `prepared`. */
  | { readonly type: 'resumeIncoming'; readonly parameters: MigrationParameters };

export type DestinationEffect =
  | CommonEffect
  | OpenIncomingEffect
  /** Runs the embedder's `prepare` handlers. Answered with `programAnswered`. */
  | { readonly type: 'askProgram' }
  /** Makes the pending `askProgram` fail. */
  | { readonly type: 'abandonProgram' }
  | {
      readonly type: 'hashReceived';
      readonly firstPage: number;
      readonly pageCount: number;
      readonly key: Uint8Array;
    }
  /** Repeats the admission check for a cutover. Answered with `rechecked`. */
  | { readonly type: 'recheck'; readonly serial: number }
  | { readonly type: 'load' }
  /** Emitted only after the commit is applied. Answered with `resumed`. */
  | { readonly type: 'resume' }
  /** Replaces `resume` for a VM that was paused at the source. Answered with `resumed`. */
  | { readonly type: 'arrivePaused' }
  | { readonly type: 'discard' }
  /** The resumed VM differs from its source. It must stay paused until an operator decides. */
  | { readonly type: 'pauseForDifference' }
  /** Makes the pending `prepareIncoming` fail soon, if the process allows it. */
  | { readonly type: 'abandonStart'; readonly slowProcess: SlowProcessReport }
  | { readonly type: 'digests'; readonly firstPage: number; readonly pageCount: number }
  /** Reads the RAM that `block` covers. Answered with the input of the same name. */
  | { readonly type: 'earlyDigests'; readonly block: EarlyDigestBlock; readonly pageCount: number }
  | { readonly type: 'finished'; readonly result: DestinationResult };

export type DestinationResult =
  | { readonly type: 'received'; readonly differentPages: number; readonly comparedPages: number }
  | {
      readonly type: 'refused';
      readonly error: DwcpError;
      /** The VM went down with this host in this epoch, and now ends like any such VM. */
      readonly lostEpoch?: number;
    };

export interface DestinationOptions {
  readonly migrationId: string;
  readonly self: string;
  readonly from: string;
  readonly startCause: DestinationStartCause;
  /** Whether the embedder's program has to prepare for a VM. */
  readonly needsEmbedderPreparation?: () => boolean;
  /** Differs after each boot of this host. */
  readonly bootId?: string | undefined;
  /** Whether a VM that went down with this host during its switchover should boot again. */
  readonly shouldBootLostArrival?: ((vm: string, epoch: number) => boolean) | undefined;
}

export type DestinationStartCause =
  | { readonly type: 'asked'; readonly parameters: MigrationParameters }
  /**
   * An earlier agent process died after the source had frozen the VM, but before the migration
   * finished. `isAlive` says whether the VM's process here survived.
   */
  | { readonly type: 'arrived'; readonly record: ArrivalRecord; readonly isAlive: boolean }
  /** An earlier agent process died during the transfer, and the received pages survived. */
  | { readonly type: 'partial'; readonly record: IncomingMigrationRecord };

export interface DigestBlock {
  readonly firstPage: number;
  readonly digests: Digests;
  readonly last: boolean;
}
