/** The members of the group that decides which host runs which VM, and the changes that an operator may make. */
import type { HostRecord } from './host-record.ts';

/** A `suspect` host missed a probe and may still answer. A `dead` host never answered, but still owns its VMs. */
export type HostHealth = 'alive' | 'suspect' | 'dead';

export interface GroupMember {
  readonly host: string;
  /** `joining` gets its vote as soon as it holds the group's log. */
  readonly vote: 'yes' | 'joining' | 'no';
  /** The listening address as `host:port`. Null when only configuration files name the address. */
  readonly address: string | null;
  /** True when a link to the member is up or, in a large group, expected on demand. Null for this host. */
  readonly connected: boolean | null;
  /** The member's health according to the group's gossip. */
  readonly health: HostHealth;
  /** The VMs that the member owns or is receiving. */
  readonly vms: readonly string[];
  /** The member's latest self-report. Null or absent until a report arrives. */
  readonly record?: HostRecord | null;
}

/** How the group agrees. */
export interface GroupConsensus {
  readonly engine: 'raft' | 'pbft';
  /** The era starts at 1. A change of engine starts a new era, as does a change of hosts under PBFT. */
  readonly era: number;
  /** Unix time; null in the first era. */
  readonly sinceMs: number | null;
  readonly why: string;
  /** Changes that wait for the consent of more voters, as the words after `dwcp group`. */
  readonly motions: readonly {
    readonly what: string;
    readonly by: readonly string[];
    readonly needed: number;
  }[];
  /** The hosts against which this host has a suspicion or a proof. */
  readonly reputes: readonly HostRepute[];
}

export interface HostRepute {
  readonly host: string;
  /** A score that gains 1 per suspicion and halves every ten minutes. The score proves nothing. */
  readonly suspicion: number;
  readonly suspectedOf: string | null;
  readonly convictedOf: string | null;
  /** This host moves no VM there. */
  readonly isQuarantined: boolean;
}

export type GroupChange =
  | SeatChange
  /** Changes the engine. `why` is shown in the status of all hosts. */
  | { readonly type: 'consensus'; readonly engine: 'raft' | 'pbft'; readonly why?: string }
  /** Under PBFT: takes back this host's consent to a change that still waits for others. */
  | { readonly type: 'withdraw' }
  /** Under PBFT: an operator's word that the owner of `vm` is fenced, so that `host` may claim it. */
  | { readonly type: 'vouch'; readonly vm: string; readonly host: string };

export type SeatChange =
  /** Gives a vote to a host that has joined. */
  | { readonly type: 'add'; readonly host: string }
  /** The group ignores a removed host. A host that has VMs can be removed only with `hostIsFenced`. */
  | { readonly type: 'remove'; readonly host: string; readonly hostIsFenced?: boolean }
  /** `by` gets the vote of `host`, which is removed in the same moment. */
  | {
      readonly type: 'replace';
      readonly host: string;
      readonly by: string;
      /** An operator's word that no guest of `host` runs any more. */
      readonly hostIsFenced?: boolean;
    };
