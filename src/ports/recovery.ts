/** The ways out of a failure: a lost quorum, a lost cluster, and a host that was left behind. */
import type { GroupMember } from './group/group.ts';

/** What a recovery knows about one VM. */
export interface RecoveredVm {
  readonly vm: string;
  readonly owner: string | null;
  /**
   * `running`: on a surviving host. `frozen`: a surviving host has a copy that only the operator
   * may resume. `absent`: its owner was declared off. `unknown`: its owner survives, but lists no
   * process.
   */
  readonly state: 'running' | 'frozen' | 'absent' | 'unknown' | 'stopped';
  /** Its disks may have moved in a lost commit, so it starts only after `dwcp vm confirm`. */
  readonly needsConfirmation: boolean;
  /** The destination of a migration that the recovery aborts. */
  readonly wasMovingTo: string | null;
}

/** What a recovery changes, or in a dry run would change. */
export interface RecoveryReport {
  readonly isDryRun: boolean;
  readonly identity: string;
  readonly formerIdentity: string;
  /** The last log entry that survives. Whatever the absent hosts committed after it is lost. */
  readonly lastIndex: number;
  readonly survivors: readonly string[];
  readonly voters: readonly string[];
  readonly absent: readonly string[];
  readonly vms: readonly RecoveredVm[];
}

/** The result of {@link ClusterRecovery.backup}. */
export interface Backup {
  /** The content of the backup file. */
  readonly text: string;
  readonly vms: readonly string[];
  /** The saved documents of `node.documents`, each as `collection/name`. Absent if there are none. */
  readonly documents?: readonly string[];
  /** False if there was no quorum, so that the backup may lack the latest changes. */
  readonly isCurrent: boolean;
}

/** The result of {@link ClusterRecovery.backupInParts}. */
export interface BackupInParts extends Omit<Backup, 'text'> {
  /** The content of the backup file, in order. */
  readonly parts: readonly string[];
}

/** The result of {@link ClusterRecovery.restore}. */
export interface RestoreReport {
  /** These VMs start only after `confirm`. */
  readonly restored: readonly string[];
  /** The cluster has these VMs already, and they were not changed. */
  readonly kept: readonly string[];
  /**
   * The backup's documents, each as `collection/name`: those that were written, and those that the
   * cluster has already. Absent if the backup has none.
   */
  readonly documents?: { readonly restored: readonly string[]; readonly kept: readonly string[] };
  /** The keys of the settings that were restored, because the cluster had no value. Absent if none. */
  readonly settings?: readonly string[];
}

/** Backs up the cluster, and recovers from a lost quorum. It is `node.recovery`. */
export interface ClusterRecovery {
  /**
   * Goes on without the hosts that are unreachable, which the caller asserts to be powered off.
   * Unless it is a dry run, every surviving node then halts with `ERR_DWCP_CLOSED`, and must be
   * started again.
   */
  recover(operator: string, options?: { readonly isDryRun?: boolean }): Promise<RecoveryReport>;
  backup(): Promise<Backup>;
  /** For a backup of many megabytes, which as one string would hold up the event loop. */
  backupInParts(): Promise<BackupInParts>;
  /** Takes the content of a backup file, whole or in parts. */
  restore(text: string | readonly string[]): Promise<RestoreReport>;
  /**
   * Asserts that restored or recovered VMs run nowhere else, and that their recorded disks are
   * current. Null stands for all such VMs. Resolves with those that were waiting for it.
   */
  confirm(vms: readonly string[] | null): Promise<readonly string[]>;
  /** Makes a host a voter that takes no VMs. */
  addWitness(host: string): Promise<readonly GroupMember[]>;
}
