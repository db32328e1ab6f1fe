/** What the surviving hosts tell each other before a forced recovery. */

import type { ElectionState } from '../consensus/election-state.ts';
import type { OwnershipMachine } from '../ownership/machine.ts';
import { directoryIdOf } from '../ownership/start-nonce.ts';
import { isAtOrBeyond, type LogPosition } from '../raft/log.ts';

/** A process of a VM on a surviving host. */
export interface SurvivingVmProcess {
  readonly vm: string;
  readonly epoch: number;
  /** Frozen for switchover, so the VM may have run elsewhere since. */
  readonly isFrozen: boolean;
  /** Its lease has lapsed, so the absent hosts may have failed the VM over, and written to its disks. */
  readonly isParked?: boolean | undefined;
}

export interface Survivor {
  readonly host: string;
  readonly directoryId: string;
  readonly era: number;
  readonly appliedIndex: number;
  /** The end of the host's log, committed or not. A host without a log has the term 0. */
  readonly lastTerm: number;
  readonly lastIndex: number;
  /** Absent if the host has no Raft replica. */
  readonly election?: ElectionState | undefined;
  readonly leader: string | null;
  readonly linked: readonly string[];
  /** An operator is running `dwcp group recover` on this host too. */
  readonly isRecovering: boolean;
  readonly copies: readonly SurvivingVmProcess[];
  /** The VMs that the log gives to this host, and whose process is known to have ended. */
  readonly ended: readonly { readonly vm: string; readonly epoch: number }[];
}

/** False for a reinstalled host, which has the name of a member but none of its records. */
export function isOriginalMember(
  { host, directoryId }: Survivor,
  lastState: OwnershipMachine,
): boolean {
  return directoryIdOf(lastState.lastBootOf(host)?.nonce ?? '') === directoryId;
}

export function logEndOf({ lastTerm, lastIndex }: Survivor): LogPosition {
  return { term: lastTerm, index: lastIndex };
}

/** Raft's comparison of two logs, except that what a host has applied is certainly committed. */
export function hasNewerLog(peer: Survivor, other: Survivor): boolean {
  if (peer.era !== other.era) return peer.era > other.era;
  if (peer.appliedIndex > other.lastIndex) return true;
  if (other.appliedIndex > peer.lastIndex) return false;
  return !isAtOrBeyond(logEndOf(other), logEndOf(peer));
}
