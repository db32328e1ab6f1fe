/**
 * The commands, answers and state of the replicated state machine that decides who may run a VM.
 *
 * Each VM has one owner under one epoch and at most one migration. `commit` and `abort` are
 * conditional on (vm, epoch, migrationId); the first of them in the log wins and the other changes
 * nothing. No command depends on a clock. A host loses a VM only through a migration for which it
 * froze that VM, or through a claim.
 */

import type { EventNote } from '../events.ts';
import type { Guarded } from '../lease.ts';
import type { BatchCommand, LeaseCommand } from './collections.ts';
import type { RunReportCommand } from './history.ts';
import type { RenewCommand } from './host-lease.ts';
import type { PresenceCommand, SuspendCommand } from './suspension.ts';
import type { RunStatusCommand } from './wanted.ts';

/** Hosts are named by node id; `epoch` grows by one with every change of the owner. */
export interface VmOwnership {
  readonly vm: string;
  readonly owner: string;
  readonly epoch: number;
  /** How the owner acquired the VM in this epoch. */
  readonly by: OwnershipOrigin;
  /**
   * The migration in progress: its `prepare` is in the log, but no commit or abort yet. Null if
   * there is none.
   */
  readonly migration: PreparedMigration | null;
}

export type OwnershipOrigin =
  | { readonly type: 'registered' }
  | { readonly type: 'migrated'; readonly migrationId: string; readonly from: string }
  | { readonly type: 'claimed'; readonly operator: string; readonly from: string };

/** It keeps the guard of its `prepare`, which decides about its `commit` too. */
export interface PreparedMigration extends Guarded {
  readonly migrationId: string;
  readonly to: string;
}

/**
 * A host's role in consensus. A learner is still catching up with the log and does not vote yet.
 */
export type ConsensusRole = 'none' | 'learner' | 'voter';

/** `number` identifies the host in the consensus engine, and is never reused. */
export interface GroupHost {
  readonly host: string;
  readonly number: number;
  readonly role: ConsensusRole;
  /** The `host:port` of the host's control listener, as the host announced it; empty until then. */
  readonly address: string;
  /** The voter whose place this learner takes. */
  readonly replaces: ReplacedHost | null;
}

export interface ReplacedHost {
  readonly host: string;
  /** An operator asserted that the host is powered off, so none of its VMs runs any more. */
  readonly isFenced: boolean;
}

/** Commands that change the cluster's membership. */
export type HostCommand =
  /**
   * Adds a host to the cluster, before it logs its first start. It may then run VMs, but does not
   * vote.
   */
  | { readonly type: 'join'; readonly host: string }
  /** A host announces its own address. */
  | { readonly type: 'locate'; readonly host: string; readonly address: string }
  /**
   * Changes a host's role. An operator makes a host a learner, and the leader promotes it once it
   * has caught up. Either can demote a learner. A voter stays a voter until it is dismissed.
   */
  | {
      readonly type: 'setRole';
      readonly host: string;
      readonly role: ConsensusRole;
      readonly replaces: ReplacedHost | null;
    }
  /**
   * Removes a host; later commands that name it are refused. A host that a VM depends on is removed
   * only if `isFenced` asserts that it is powered off.
   */
  | { readonly type: 'dismiss'; readonly host: string; readonly isFenced: boolean };

export type EngineName = 'raft' | 'pbft';

/**
 * A period in which the cluster uses one log and one consensus engine. Under PBFT its hosts and
 * their keys are fixed too.
 */
export interface Era {
  /** The era's sequence number. A cluster's first era is 1. */
  readonly number: number;
  readonly engine: EngineName;
  /**
   * When this period began, in Unix time by the clock of the host that cast the deciding vote. For
   * display only; 0 for the cluster's first period.
   */
  readonly sinceMs: number;
  readonly why: string;
  /**
   * The PBFT keys of all hosts, sorted by name. Empty under Raft, and for a cluster bootstrapped
   * with PBFT until its first change, because the initial voters exchange keys directly.
   */
  readonly voterKeys: readonly VoterKey[];
}

/**
 * A proposal to start a new log (era) with another consensus engine or other PBFT voters. Only
 * votes for identical proposals are counted together.
 */
export interface EraProposal extends Pick<Era, 'engine' | 'voterKeys'> {
  /** The host to add as a voter, if any. */
  readonly adds: string | null;
  readonly removes: ReplacedHost | null;
}

/**
 * A host's vote for a `EraProposal`, a proposal to change the consensus engine or its voters. Each host
 * has at most one vote at a time.
 */
export interface EraProposalConsent {
  readonly host: string;
  readonly proposal: EraProposal;
  readonly atMs: number;
  readonly why: string;
}

/**
 * Casts or withdraws a vote to change the consensus engine or its voters. `era` numbers the log
 * that the change would end.
 */
export type EraCommand =
  | ({ readonly type: 'consent'; readonly era: number } & EraProposalConsent)
  | { readonly type: 'withdraw'; readonly era: number; readonly host: string };

/**
 * A statement by `host` in support of a VM's change of owner. Required under PBFT, where hosts do
 * not trust each other.
 */
export interface Attestation {
  /**
   * `attestFreeze`: the owner states that it froze the VM for a migration's switchover. `vouch`: a
   * voter states that the VM's owner is powered off.
   */
  readonly type: 'attestFreeze' | 'vouch';
  readonly vm: string;
  readonly epoch: number;
  readonly host: string;
  /**
   * For `attestFreeze`, the id of the migration that may commit. For `vouch`, the host that may
   * take over the VM.
   */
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

/** The key prefix of the documents that define VMs. */
export const VM_DEFINITION_PREFIX = 'vm/';

export type DocumentCommand =
  | ({ readonly type: 'put' } & DocumentDraft)
  /** Attaches a note of at most 255 bytes to one revision of a document. */
  | ({ readonly type: 'annotate'; readonly note: string } & Omit<DocumentDraft, 'text'>)
  /**
   * A no-op. Once a host has applied its own barrier, it has also applied everything committed
   * before it.
   */
  | { readonly type: 'barrier'; readonly host: string };

/** Upgrades the cluster's data format; see `protocols/ownership/upgrade.ts`. */
export interface UpgradeCommand {
  readonly type: 'upgrade';
  readonly host: string;
  readonly identity: string;
}

/**
 * Every command is idempotent: proposed twice, it answers the second time what it answered the first,
 * as long as nothing else happened to the VM.
 */
export type OwnershipCommand = PlainCommand & {
  /** For the cluster's history. It is left out before data format 6. */
  readonly event?: EventNote;
} & Guarded;

type PlainCommand =
  | HostCommand
  | EraCommand
  | Attestation
  | DocumentCommand
  | UpgradeCommand
  | RunReportCommand
  | RunStatusCommand
  | BatchCommand
  | LeaseCommand
  | RenewCommand
  | SuspendCommand
  | PresenceCommand
  /** Changes nothing but the history, to which it adds its note. */
  | { readonly type: 'report'; readonly host: string }
  /**
   * Succeeds if the VM is new or `host` already owns it. A new VM's epoch is above that of every
   * unregistered VM.
   */
  | {
      readonly type: 'register';
      readonly vm: string;
      readonly host: string;
      /** The VM registers only to migrate, and counts as stopped all the while. From format 6 on. */
      readonly staysStopped?: true;
    }
  /** The VM's process has ended on its owner. A prepared migration must be aborted first. */
  | {
      readonly type: 'unregister';
      readonly vm: string;
      readonly host: string;
      readonly epoch: number;
    }
  /**
   * Announces a migration. The VM's owner logs this before it sends any data, with its current
   * ownership `epoch`.
   */
  | {
      readonly type: 'prepare';
      readonly vm: string;
      readonly epoch: number;
      readonly migrationId: string;
      readonly from: string;
      readonly to: string;
      /**
       * The migration copies disks. Allowed only from data format 3 on.
       */
      readonly copiesDisks?: true;
    }
  /**
   * Completes a migration. Only the destination commits, once it has the VM's state and the source
   * has frozen the VM. It then owns the VM under epoch + 1.
   */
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
  /**
   * A forced takeover: `host` becomes the VM's owner under `epoch` + 1, on an operator's word that
   * the owner under `epoch` is dead or powered off.
   */
  | {
      readonly type: 'claim';
      readonly vm: string;
      readonly epoch: number;
      readonly host: string;
      readonly operator: string;
      /** Instead of anyone's word: the owner's last renewal of its lease, which has expired. */
      readonly expiredRenewal?: number;
    }
  /**
   * Records an agent's start. `bootCount` is one more than the count last stored in its data
   * directory. `nonce` distinguishes this start from a start on a copy of the directory.
   */
  | {
      readonly type: 'begin';
      readonly host: string;
      readonly bootCount: number;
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
  /** The table of VMs, hosts or documents has reached its size limit. */
  | 'full'
  /** The host is not, or no longer, a member of the cluster. */
  | 'unknownHost'
  /** The host owns a VM, is the destination of a prepared migration, or has the last copy of a VM or of its disks. */
  | 'hostInUse'
  | 'lastVoter'
  /**
   * The host's role does not allow this: for example, only a learner can be promoted, and a voter
   * cannot be demoted.
   */
  | 'otherSeat'
  /**
   * The command came after a change of consensus engine or voters had closed this log. It must be
   * proposed again in the new log.
   */
  | 'eraOver'
  /**
   * The proposed change of consensus engine or voters is invalid: for example, it leaves too few
   * voters, or its keys do not match the hosts.
   */
  | 'unfitMotion'
  /** The source's statement that it froze the VM is not in the log yet. */
  | 'notFenced'
  /**
   * Under PBFT, too few voters have confirmed this takeover of a VM, or submitted this text of a
   * document.
   */
  | 'notVouched'
  /** The document or the host's lease is no longer at the revision that the command names. */
  | 'otherRevision'
  /** The term in `ifHeld` has ended. */
  | 'leaseLost'
  /** Failover is suspended. */
  | 'suspended';

/** `vm` is the state after the command, null when there is no such VM (any more). */
export type OwnershipAnswer =
  | { readonly ok: true; readonly vm: VmOwnership | null }
  | { readonly ok: false; readonly code: OwnershipRefusal; readonly vm: VmOwnership | null };

/** A host's voting key, signed with the key of its certificate. */
export interface VoterKey {
  readonly group: string;
  readonly nodeId: string;
  /** Ed25519, raw, in hex. */
  readonly publicKey: string;
  readonly certificatePem: string;
  /** The signature by the certificate's key, in base64. */
  readonly signature: string;
}
