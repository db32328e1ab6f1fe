/** The members of the cluster, and the membership changes that an operator may make. */
import type { HostRecord } from './host-record.ts';

/**
 * A `suspect` host missed a probe and may still answer. A `dead` host did not answer in time, but
 * still owns its VMs.
 */
export type HostHealth = 'alive' | 'suspect' | 'dead';

/** A host of the cluster, as this host sees it. */
export interface GroupMember {
  readonly host: string;
  /** A `joining` host becomes a voter as soon as it has caught up with the log. */
  readonly vote: 'yes' | 'joining' | 'no';
  /**
   * The member's listening address as `host:port`. Null if the replicated log has none, so that it
   * is known only from configuration files.
   */
  readonly address: string | null;
  /**
   * True when a link to the member is up or, in a large cluster, will be opened on demand. Null for
   * this host.
   */
  readonly connected: boolean | null;
  /** The member's health according to the gossip protocol. */
  readonly health: HostHealth;
  /** Present if the member is known to run a lower version of dwcp than this host. */
  readonly isOlder?: true;
  /** The VMs that the member owns or is receiving. */
  readonly vms: readonly string[];
  /** Present while the member is closed for maintenance. */
  readonly isDrained?: true;
  /** Present while the member's announced shutdown delays fencing: the time that is left. */
  readonly shutdownWaitMs?: number;
  /** The host only votes, and takes no VMs. */
  readonly isWitness?: true;
  /** The latest status that the member published about itself. Null or absent until one arrives. */
  readonly record?: HostRecord | null;
}

/** The cluster's consensus engine and its status. */
export interface GroupConsensus {
  readonly engine: 'raft' | 'pbft';
  /**
   * Numbers the periods with one consensus engine and one log, from 1. A new era begins when the
   * engine changes, or when the set of hosts changes under PBFT.
   */
  readonly era: number;
  /** When the current engine and log took over, in Unix time; null if they are the first. */
  readonly sinceMs: number | null;
  readonly why: string;
  /**
   * Changes that wait for the consent of more voters. `what` holds the arguments of the `dwcp
   * group` command that consents.
   */
  readonly motions: readonly {
    readonly what: string;
    readonly by: readonly string[];
    readonly needed: number;
  }[];
  /** The hosts that this host suspects of misbehaviour, or has proof against. */
  readonly reputes: readonly HostRepute[];
}

/** What this host holds against another one under PBFT. */
export interface HostRepute {
  readonly host: string;
  /** A score that gains 1 per suspicion and halves every ten minutes. The score proves nothing. */
  readonly suspicion: number;
  readonly suspectedOf: string | null;
  readonly convictedOf: string | null;
  /** If true, the local host migrates no VM to `host`. */
  readonly isQuarantined: boolean;
}

/** A request to {@link DwcpNode.changeGroup}. */
export type GroupChange =
  | MembershipChange
  /** Changes the engine. `why` is shown in the status of all hosts. */
  | { readonly type: 'consensus'; readonly engine: 'raft' | 'pbft'; readonly why?: string }
  /** Under PBFT: withdraws this host's consent to a change that still waits for other voters. */
  | { readonly type: 'withdraw' }
  /**
   * Under PBFT: the operator confirms that the owner of `vm` is powered off, so that `host` may
   * take the VM over.
   */
  | { readonly type: 'vouch'; readonly vm: string; readonly host: string };

/** A change to the cluster's hosts or voters. */
export type MembershipChange =
  /** Gives a vote to a host that has joined. */
  | { readonly type: 'add'; readonly host: string }
  /**
   * Removes a host, which the cluster ignores from then on. A host that owns VMs can be removed
   * only with `hostIsFenced`, the operator's statement that it is powered off.
   */
  | { readonly type: 'remove'; readonly host: string; readonly hostIsFenced?: boolean }
  /** Atomically removes `host` and makes `by` a voter in its place. */
  | {
      readonly type: 'replace';
      readonly host: string;
      readonly by: string;
      /** The operator asserts that no VM runs on `host` any more. */
      readonly hostIsFenced?: boolean;
    };
