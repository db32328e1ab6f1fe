/**
 * Who may run a VM, as a replicated machine: what goes into the log, what it answers, what it knows.
 *
 * Per VM there is one owner under one epoch and at most one migration. `commit` and `abort` are
 * conditional on (vm, epoch, migrationId); the first of them in the log wins and the other changes
 * nothing. No command carries a clock, and none takes a VM from a host by itself: ownership leaves a
 * host by a migration that this host fenced for, or by an operator's claim.
 */
import type { VoterCard } from '../../ports/group/signatures.ts';
import type { RanCommand } from './history/types.ts';

/** Hosts are named by node id; `epoch` grows by one with every change of the owner. */
export interface VmOwnership {
  readonly vm: string;
  readonly owner: string;
  readonly epoch: number;
  /** How the owner came to own it under this epoch. */
  readonly by: OwnershipOrigin;
  /** Prepared and neither committed nor aborted. */
  readonly migration: PreparedMigration | null;
}

export type OwnershipOrigin =
  | { readonly type: 'registered' }
  | { readonly type: 'migrated'; readonly migrationId: string; readonly from: string }
  | { readonly type: 'claimed'; readonly operator: string; readonly from: string };

export interface PreparedMigration {
  readonly migrationId: string;
  readonly to: string;
}

/**
 * A host's part in the group's decisions. A learner still catches up with the log, and has no vote yet.
 */
export type Seat = 'none' | 'learner' | 'voter';

/** `number` names the host to the consensus core; none is given twice. */
export interface GroupHost {
  readonly host: string;
  readonly number: number;
  readonly seat: Seat;
  /** `host:port` of its control listener, as it says itself; empty while it has not. */
  readonly address: string;
  /** The voter whose place this learner takes. */
  readonly replaces: ReplacedHost | null;
}

export interface ReplacedHost {
  readonly host: string;
  /** An operator's word that none of its guests runs any more. */
  readonly isFenced: boolean;
}

/** Commands that change the group itself. */
export type HostCommand =
  /** A host joins once, before its first life. The host may then run VMs, and has no vote. */
  | { readonly type: 'join'; readonly host: string }
  /** A host announces its own address. */
  | { readonly type: 'locate'; readonly host: string; readonly address: string }
  /**
   * An operator asks for a learner, the leader gives it its vote when it holds the log, and either takes a learner's
   * seat back. A host that votes keeps its seat until it is dismissed.
   */
  | {
      readonly type: 'seat';
      readonly host: string;
      readonly seat: Seat;
      readonly replaces: ReplacedHost | null;
    }
  /** From then on every command that names the host is refused. A host that is in use stays, unless it is fenced. */
  | { readonly type: 'dismiss'; readonly host: string; readonly isFenced: boolean };

export type EngineName = 'raft' | 'pbft';

/** A stretch of the group's life with one log and one engine. Under PBFT its hosts and their keys are fixed, too. */
export interface Era {
  /** From 1 on. */
  readonly number: number;
  readonly engine: EngineName;
  /** Unix time by the clock of the host that consented last, for people only; 0 in the first era. */
  readonly sinceMs: number;
  readonly why: string;
  /** The keys of all hosts, by name. Empty under Raft, and in the first era, whose founders exchange theirs. */
  readonly cards: readonly VoterCard[];
}

/** A proposal for the next era. Consents add up only where their motions are equal. */
export interface Motion extends Pick<Era, 'engine' | 'cards'> {
  /** The host that gets a vote. */
  readonly adds: string | null;
  readonly removes: ReplacedHost | null;
}

/** A host's word for a motion. A host has one consent at a time. */
export interface Consent {
  readonly host: string;
  readonly motion: Motion;
  readonly atMs: number;
  readonly why: string;
}

/** Commands about ending the era whose number is `era`. */
export type EraCommand =
  | ({ readonly type: 'consent'; readonly era: number } & Consent)
  | { readonly type: 'withdraw'; readonly era: number; readonly host: string };

/** A statement by `host` about a VM under `epoch`, where hosts do not trust each other. */
export interface Testimony {
  /** `fence`: the owner stopped its copy for good. `vouch`: a voter's operator knows the owner to be fenced. */
  readonly type: 'fence' | 'vouch';
  readonly vm: string;
  readonly epoch: number;
  readonly host: string;
  /** The migration that may commit, or the host that may claim. */
  readonly inFavourOf: string;
}

/** The text that `host` wants the document `key` to have; null removes the document. */
export interface DocumentDraft {
  readonly host: string;
  readonly key: string;
  /** The revision that is replaced; 0 for a new document. */
  readonly revision: number;
  readonly text: string | null;
}

/** Begins the key of the document that defines a VM. */
export const DEFINITION_PREFIX = 'vm/';

export type DocumentCommand =
  | ({ readonly type: 'put' } & DocumentDraft)
  /** Adds a note, no longer than a name, to a revision. */
  | ({ readonly type: 'annotate'; readonly note: string } & Omit<DocumentDraft, 'text'>)
  /** Changes nothing. A host that has applied its barrier has applied all that was decided before. */
  | { readonly type: 'barrier'; readonly host: string };

/**
 * Begins the nonce of an agent that knows documents. The first version keeps a nonce without reading it, so replicas of both
 * versions agree on which hosts were upgraded. Nonces of the first version are hexadecimal.
 */
export const UPGRADED_MARK = 'v2';

/** The entry that begins data format 3; see `upgrade.ts`. */
export interface UpgradeCommand {
  readonly type: 'upgrade';
  readonly host: string;
  readonly identity: string;
}

/**
 * Every command is idempotent: proposed twice, it answers the second time what it answered the first,
 * as long as nothing else happened to the VM.
 */
export type OwnershipCommand =
  | HostCommand
  | EraCommand
  | Testimony
  | DocumentCommand
  | UpgradeCommand
  | RanCommand
  /** The VM is new, or `host` owns it already. Epoch 1, or above that of every VM that is gone. */
  | { readonly type: 'register'; readonly vm: string; readonly host: string }
  /** The VM's guest ended on its owner. A prepared migration must be aborted first. */
  | {
      readonly type: 'unregister';
      readonly vm: string;
      readonly host: string;
      readonly epoch: number;
    }
  /** The owner prepares before the first byte moves. `epoch` is the owner's present epoch. */
  | {
      readonly type: 'prepare';
      readonly vm: string;
      readonly epoch: number;
      readonly migrationId: string;
      readonly from: string;
      readonly to: string;
      /** Disks go along. Only from the upgrade entry on, because older releases cannot decode it. */
      readonly copiesDisks?: true;
    }
  /** Only the destination commits, holding `fenced` and every page, and then owns epoch + 1. */
  | {
      readonly type: 'commit';
      readonly vm: string;
      readonly epoch: number;
      readonly migrationId: string;
      readonly host: string;
    }
  /** Either side of the migration may abort. The owner stays. */
  | {
      readonly type: 'abort';
      readonly vm: string;
      readonly epoch: number;
      readonly migrationId: string;
      readonly host: string;
      readonly reason: string;
    }
  /** An operator says that the owner under `epoch` is dead or fenced: `host` owns the VM under epoch + 1. */
  | {
      readonly type: 'claim';
      readonly vm: string;
      readonly epoch: number;
      readonly host: string;
      readonly operator: string;
    }
  /**
   * An agent begins a life of its data directory: `life` is one more than the last it remembers, and
   * `nonce` tells this life from that of a copy of the directory.
   */
  | {
      readonly type: 'begin';
      readonly host: string;
      readonly life: number;
      readonly nonce: string;
    };

export type OwnershipRefusal =
  | 'unknownVm'
  | 'otherOwner'
  | 'otherEpoch'
  | 'otherMigration'
  | 'migrationPrepared'
  | 'migrationDecided'
  | 'notDestination'
  | 'sameHost'
  | 'clonedDirectory'
  /** The table of VMs, hosts or documents has its most entries. */
  | 'full'
  /** No host of the group, or none any more. */
  | 'unknownHost'
  /** The host owns a VM, is the destination of a prepared migration, or has the last copy of a VM or of its disks. */
  | 'hostInUse'
  | 'lastVoter'
  /** Only a learner gets a vote, and no voter loses it by a change of seat. */
  | 'otherSeat'
  /** The command came behind the last entry of its era, and belongs into the next era's log. */
  | 'eraOver'
  /** The motion leaves too few voters, or its keys are not those of the hosts. */
  | 'unfitMotion'
  /** The log does not have the source's fence yet. */
  | 'notFenced'
  /** Too few voters vouch for the claim, or for the text of a document. */
  | 'notVouched'
  /** The document changed meanwhile. */
  | 'otherRevision';

/** `vm` is the state after the command, null when there is no such VM (any more). */
export type OwnershipAnswer =
  | { readonly ok: true; readonly vm: VmOwnership | null }
  | { readonly ok: false; readonly code: OwnershipRefusal; readonly vm: VmOwnership | null };
