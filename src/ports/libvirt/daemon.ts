/**
 * This host's libvirtd. Production speaks libvirt's RPC on its unix socket, and the simulator has a
 * model. `host.ts` has everything else that the libvirt driver needs of its host.
 */
import type { Completion, DwcpError } from '../../util/errors.ts';
import type { QmpArguments } from '../vmm/process.ts';
import type { ExceededThreshold, WrittenFile } from '../write-watch.ts';

export const DEFAULT_LIBVIRT_SOCKET = '/run/libvirt/libvirt-sock';

/** How to reach this host's libvirtd, and which domains to accept from other hosts. */
export interface LibvirtSettings {
  /** libvirtd's unix socket; default `/run/libvirt/libvirt-sock`. */
  readonly socket?: string | undefined;
  /**
   * Whether domains that migrate to this host get shared RAM. By default they get it only if that
   * costs them no huge pages.
   */
  readonly sharedRam?: boolean | null | undefined;
  readonly allow?: LibvirtAllowed | undefined;
}

/** What the XML of a domain from another host may name, besides libvirt's own directories. */
export interface LibvirtAllowed {
  /** Files, block devices and whole directories. */
  readonly paths?: readonly string[] | undefined;
  /** The servers of network disks. A final `*` matches any ending. */
  readonly servers?: readonly string[] | undefined;
  /** The addresses and routes that a routed tap may set on this host, such as `203.0.113.0/24`. */
  readonly subnets?: readonly string[] | undefined;
  /** Emulators, interface scripts and Ceph configuration files. No other host may be able to write them. */
  readonly trustedFiles?: readonly string[] | undefined;
  /** Kinds of devices that reach beyond the VM. */
  readonly features?: readonly LibvirtFeature[] | undefined;
  /** Elements accepted as they are, such as `devices/filesystem`. Other hosts are then root here. */
  readonly unchecked?: readonly string[] | undefined;
}

export const LIBVIRT_FEATURES = [
  'scsi-passthrough',
  'raw-scsi',
  'usb-passthrough',
  'sockets',
  'existing-taps',
  'unconfined',
] as const;

/** A value of `libvirt.allow.features`. */
export type LibvirtFeature = (typeof LIBVIRT_FEATURES)[number];

export interface LibvirtDaemon {
  /** Fails with `ERR_DWCP_CLOSED` if libvirtd is not running, and says so if it is not installed. */
  connect(done: Completion<LibvirtConnection>): void;
}

export interface DomainId {
  readonly name: string;
  /** In lower case, with hyphens. */
  readonly uuid: string;
}

export interface DomainState {
  /** A domain stays `asleep` (ACPI S3) even when a migration pauses its QEMU. */
  readonly state: 'running' | 'paused' | 'asleep' | 'off' | 'other';
  /** Why it is paused: by an operator, by a migration or at its start, or otherwise (an I/O error). */
  readonly pausedBy: 'user' | 'migration' | 'other' | null;
  /** Present if it is off, and libvirt knows why. */
  readonly hasCrashed?: boolean;
}

/** libvirt pauses a domain with the same reason for a save and for an internal snapshot. */
export type ForeignJob = 'backup' | 'dump' | 'save' | 'snapshot' | 'save or snapshot';

export const XML_FLAGS = { secrets: 1, inactive: 2, migratable: 8 } as const;
export const LIST_FILTERS = { all: 0, off: 2, transient: 8, paused: 32 } as const;
export const MIGRATE_FLAGS = {
  live: 1,
  undefineSource: 16,
  paused: 32,
  /** Begin starts a job that lasts until Confirm, or until its connection closes. */
  changeProtection: 256,
  unsafe: 512,
  /** QEMU sends its pages on multifd channels. */
  parallel: 1 << 17,
} as const;

/** libvirt's typed parameters. */
export type MigrateParameters = {
  readonly destination_xml?: string;
  readonly migrate_uri?: string;
  readonly 'parallel.connections'?: number;
};

export interface MigrationPhaseInput {
  readonly parameters: MigrateParameters;
  /** From the previous phase. May be empty. */
  readonly cookie: Uint8Array;
  readonly flags: number;
}

export interface LifecycleEvent {
  readonly domain: DomainId;
  /** libvirt's `virDomainEventType` (0 is "defined"), and its detail. */
  readonly event: number;
  readonly detail: number;
}

/**
 * Calls run concurrently and have no time limit. `ERR_DWCP_GUEST_STATE` means that libvirtd refused
 * the call, and carries its message. After `ERR_DWCP_CLOSED` the call may or may not have run.
 */
export interface LibvirtConnection {
  /** Such as 9000000 for 9.0.0. */
  version(done: Completion<number>): void;
  list(filter: keyof typeof LIST_FILTERS, done: Completion<readonly DomainId[]>): void;
  /** Null if there is no such domain. */
  lookup(name: string, done: Completion<DomainId | null>): void;
  /** Does not ask QEMU, so it also answers for a frozen one. A missing domain is `off`. */
  state(domain: DomainId, done: Completion<DomainState>): void;
  xml(domain: DomainId, flags: number, done: Completion<string>): void;
  isPersistent(domain: DomainId, done: Completion<boolean>): void;
  define(xml: string, done: Completion<DomainId>): void;
  /** Keeps NVRAM and TPM state. */
  undefine(domain: DomainId, done: Completion<void>): void;
  start(domain: DomainId, done: Completion<void>): void;
  suspend(domain: DomainId, done: Completion<void>): void;
  resume(domain: DomainId, done: Completion<void>): void;
  /** Presses the power button. */
  shutdown(domain: DomainId, done: Completion<void>): void;
  /** Starts the domain of a file of `virsh save`, and leaves it paused. */
  restorePaused(path: string, done: Completion<void>): void;
  managedSave(domain: DomainId, done: Completion<void>): void;
  destroy(domain: DomainId, done: Completion<void>): void;
  autostart(domain: DomainId, done: Completion<boolean>): void;
  setAutostart(domain: DomainId, isOn: boolean, done: Completion<void>): void;
  /** Completes with QEMU's `return` value. Fails with `ERR_DWCP_QMP` if QEMU refused the command. */
  qmp(domain: DomainId, command: string, args: QmpArguments, done: Completion<unknown>): void;
  /** Whether a job such as a migration is active. */
  hasJob(domain: DomainId, done: Completion<boolean>): void;
  /** The job that somebody else may have started, or null. A migration counts as none. */
  foreignJob(domain: DomainId, done: Completion<ForeignJob | null>): void;
  abortJob(domain: DomainId, done: Completion<void>): void;

  /** The domain's snapshots and checkpoints, each after its parent. */
  snapshots(domain: DomainId, done: Completion<readonly Snapshot[]>): void;
  /** Adds only the metadata. Waits for a job of the domain. */
  defineSnapshot(domain: DomainId, snapshot: Snapshot, done: Completion<void>): void;
  /** Whether each disk of the running domain has the checkpoint's bitmap, and that missed no write. */
  isCheckpointIntact(domain: DomainId, checkpoint: Snapshot, done: Completion<boolean>): void;
  /** Deletes only the metadata. Waits for a job of the domain. */
  deleteSnapshotMetadata(domain: DomainId, snapshot: Snapshot, done: Completion<void>): void;

  /** Refuses a domain that has snapshots. */
  beginMigration(domain: DomainId, flags: number, done: Completion<BeginMigrationResult>): void;
  /** Starts the destination QEMU, and completes with the cookie for `performMigration`. */
  prepareMigration(phase: MigrationPhaseInput, done: Completion<Uint8Array>): void;
  /** Completes once the source is paused and the destination QEMU has loaded the VM. */
  performMigration(domain: DomainId, phase: MigrationPhaseInput, done: Completion<void>): void;
  /** Runs the destination QEMU. If cancelled, kills it instead and always fails. Sends no cookie. */
  finishMigration(name: string, flags: number, isCancelled: boolean, done: Completion<void>): void;
  /** Ends the source QEMU, or if cancelled only the job. Sends no cookie. */
  confirmMigration(
    domain: DomainId,
    flags: number,
    isCancelled: boolean,
    done: Completion<void>,
  ): void;

  /** Reports the domain's pauses, resumes and exit, among other events, until the connection ends. */
  watchLifecycle(
    id: DomainId,
    listener: (event: LifecycleEvent) => void,
    done: Completion<void>,
  ): void;
  diskWrites(id: DomainId, done: Completion<readonly DiskWrites[]>): void;
  /** Waits for the job of a migration. */
  setThreshold(id: DomainId, target: string, thresholdBytes: number, done: Completion<void>): void;
  /** Reports until the connection ends, whoever has set the threshold. */
  watchThresholds(
    id: DomainId,
    listener: (event: ExceededThreshold) => void,
    done: Completion<void>,
  ): void;
  /**
   * Starts a keeper: a process that only holds this connection open and outlives the agent, so that
   * libvirt's job does too. `LibvirtDriverHost.process(keeper).kill` ends it, and
   * `LibvirtDriverHost.findKeepers(label)` finds it.
   */
  startJobKeeper(label: string, done: Completion<ProcessId>): void;
  /** The listener is called once if libvirtd closes the connection, but not after `close`. */
  onClose(listener: (error: DwcpError) => void): void;
  /** Closes the agent's descriptor, and leaves a keeper's open. Pending calls fail. Idempotent. */
  close(): void;
}

/** libvirt's metadata of a snapshot, or of the checkpoint of an incremental backup. */
export interface Snapshot {
  readonly kind: 'snapshot' | 'checkpoint';
  readonly name: string;
  readonly xml: string;
  /** The next snapshot will be its child. libvirt works that out itself for checkpoints. */
  readonly isCurrent: boolean;
}

export interface BeginMigrationResult {
  readonly xml: string;
  readonly cookie: Uint8Array;
}

export interface ProcessId {
  readonly pid: number;
  readonly startTicks: number;
}

export interface DiskWrites extends WrittenFile {
  /** The disk's name in the domain, such as `vda`. */
  readonly target: string;
}
