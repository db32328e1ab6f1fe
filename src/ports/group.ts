/** Who is in the group that decides which host runs which VM, and what an operator may change about it. */
import type { HostRecord } from './host-record.ts';

/** `suspect` was asked in vain, and may still answer; `dead` did not. A dead host owns its VMs as before. */
export type HostHealth = 'alive' | 'suspect' | 'dead';

export interface GroupMember {
  readonly host: string;
  /** `joining` gets its vote as soon as it holds the group's log. */
  readonly vote: 'yes' | 'joining' | 'no';
  /** `host:port` where it listens; null where only configurations say so. */
  readonly address: string | null;
  /** Whether this host has a link to it, or in a large group expects to get one on demand; null for this host itself. */
  readonly connected: boolean | null;
  /** As the hosts of the group tell each other. */
  readonly health: HostHealth;
  /** What the group needs it for: the VMs that it owns, and those on their way to it. */
  readonly vms: readonly string[];
  /** What the host last said of itself; null or absent until that has come here. */
  readonly record?: HostRecord | null;
}

/** How the group agrees. */
export interface GroupConsensus {
  readonly engine: 'raft' | 'pbft';
  /** From 1 on; grows with every change of the engine, and under PBFT of the hosts. */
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
  /** One for each suspicion, halved every ten minutes. No proof of anything. */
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
  /** From then on nothing that the host says counts. One that VMs need stays, unless `hostIsFenced`. */
  | { readonly type: 'remove'; readonly host: string; readonly hostIsFenced?: boolean }
  /** `by` gets the vote of `host`, which is removed in the same moment. */
  | {
      readonly type: 'replace';
      readonly host: string;
      readonly by: string;
      /** An operator's word that no guest of `host` runs any more. */
      readonly hostIsFenced?: boolean;
    };
