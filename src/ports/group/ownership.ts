import type { VmHistory } from '../../protocols/ownership/history/types.ts';
import type {
  OwnershipAnswer,
  OwnershipCommand,
  VmOwnership,
} from '../../protocols/ownership/types.ts';
import type { Completion } from '../../util/errors.ts';
import type { GroupConsensus } from './group.ts';

/**
 * One host's view of the replicated record of VM owners. Only commands that this host has
 * **applied** count: no read, no time-out and no error ever lets a guest run.
 */
export interface Ownership {
  /**
   * Answered when this host has applied the command. Without a majority it is proposed again and
   * again; after `patienceMs` the answer is `ERR_DWCP_NO_QUORUM`, and the command may still be applied
   * later. Null waits for ever, as a fenced guest must. Too many proposals yield `ERR_DWCP_LIMIT`.
   */
  propose(
    command: OwnershipCommand,
    patienceMs: number | null,
    done: Completion<OwnershipAnswer>,
  ): void;
  /** This host stopped its copy for good. A group without trust commits no migration before its log has that word. */
  fenced?(migrationId: string): void;
  readonly runWords?: RunWords | undefined;
  /** The state that this host has applied. The state may be old, so it suits only status and refusals. */
  get(vm: string): VmOwnership | null;
  list(): readonly VmOwnership[];
  /** As applied here, also for a VM that has stopped. Null before the upgrade entry. */
  history(vm: string): VmHistory | null;
  /** The listener runs for each change of a VM, in log order, including changes from a snapshot. */
  onChange(listener: (vm: string, now: VmOwnership | null) => void): void;
  group(): GroupView;
  /** False while changes may be replays of what happened before this agent started. Absent where none is replayed. */
  hasCaughtUp?(): boolean;
  /** The highest epoch under which any VM was unregistered. */
  highestEpochGone(): number;
}

/** A destination's word that a moved guest runs there. A group without trust wants that word signed. */
export interface RunWords {
  sign(migrationId: string): Uint8Array | null;
  /** False: the source keeps its frozen copy, and asks again. */
  accept(migrationId: string, word: Uint8Array | null): boolean;
}

/** The words of a `problem` while every voter was primary and nothing ran. An alert depends on them. */
export const GROUP_IS_STUCK = 'the group is stuck';

export interface GroupView {
  readonly voters: readonly string[];
  readonly leader: string | null;
  readonly term: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  /** The reason why no leader is known, for people; else null. */
  readonly problem: string | null;
  /** Absent from an older agent. */
  readonly consensus?: GroupConsensus;
  /** Absent from an older agent. */
  readonly cluster?: ClusterView;
}

/** Which cluster this host is in, and whether it holds the same state as the others. */
export interface ClusterView {
  /** Null until every host has started with a release that knows data format 3. */
  readonly identity: string | null;
  /** The hosts that have not. */
  readonly upgradeWaitsFor: readonly string[];
  /** The hosts whose state differs from this host's at the same index. */
  readonly disagreeing: readonly string[];
  /** Most voters hold another state, so this host decides nothing about VMs. */
  readonly isOutvoted: boolean;
  /** Why this host starts no VM, and what to do, for people; else null. */
  readonly problem: string | null;
}
