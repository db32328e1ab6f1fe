/** The contract between a node and the session of a move that leaves it. */
import type { MigrationReceipt } from '../../api.ts';
import type { Guest } from '../../ports/hypervisor.ts';
import type { SourceMove } from '../../protocols/migration/source/types.ts';
import type { SourceResult } from '../../protocols/migration/source.ts';
import type { Completion } from '../../util/errors.ts';
import type { SessionLink, SessionParts, SessionStatus } from './shell.ts';

export interface SourceSpec extends SourceMove {
  /** Null when the process behind a fence record is gone: then there is only a record to settle. */
  readonly guest: Guest | null;
  /** A destination that is full does not end the move. */
  readonly mayWait?: boolean;
}

export interface SourceSessionOptions extends SourceSpec, SessionParts {
  readonly from: string;
  readonly link: SessionLink | null;
  /** Bytes per second that the link lets through right now; 0 is unlimited. */
  readonly maxBandwidth: () => number;
  /** Another process of the VM runs or arrives on this host, so the VM's record is not this session's any more. */
  readonly hasSuccessor: () => boolean;
  readonly publish: (status: SessionStatus) => void;
  /** Called once, even when the session fails. */
  readonly finished: Completion<SourceSessionResult>;
}

export interface SourceSessionResult {
  readonly result: SourceResult;
  readonly receipt: MigrationReceipt | null;
  /** The guest stayed because the destination was full, and the move will be retried. */
  readonly isPeerFull: boolean;
}
