/** What the libvirt driver needs of its host: libvirtd, processes, records and QEMU's stream. */

import type { Completion, DwcpError } from '../../util/errors.ts';
import type { Clock } from '../clock.ts';
import type { DomainHook } from '../domains.ts';
import type { ExitCause, GuestReference, IncomingOptions } from '../hypervisor.ts';
import type { DigestKey } from '../memory.ts';
import type { HandoverStorageControl } from '../storage-handover.ts';
import type { CarrierOptions, MigrationStreamCarrier } from '../vmm/carrier.ts';
import type { MigrationStreamFeeder, QemuFeederOptions } from '../vmm/feeder.ts';
import type { FindUnmetNeeds } from '../vmm/needs.ts';
import type { IgnoreSharedGuard, QemuProcess, Throttle } from '../vmm/process.ts';
import type { OnProgress } from '../vmm/progress.ts';
import type {
  RamBlock,
  RamDigests,
  RamDigestsWithCoverage,
  RamRescan,
  SourceDigestOptions,
} from '../vmm/ram.ts';
import type { DomainId, LibvirtDaemon, ProcessId, Snapshot } from './daemon.ts';
import type { DomainDiskHost, FirmwareStateHost } from './disks.ts';
import type { SwitchPortData } from './launch-data.ts';
import type { DomainRam } from './memory.ts';
import type { MemoryFiles, SavedMemories } from './saved-memory.ts';
import type { XmlElement } from './xml.ts';

/** A domain's QEMU, as far as libvirtd lets the agent reach it. */
export type DomainQemu = Omit<
  QemuProcess,
  'storage' | 'logTail' | 'pauseCause' | 'recordPauseCause'
>;

export interface LibvirtDriverHost {
  readonly clock: Clock;
  readonly daemon: LibvirtDaemon;
  readonly hook: HookState;
  readonly records: DomainRecords;
  readonly snapshots: SnapshotStore;
  readonly savedMemories: SavedMemories;
  readonly memoryFiles: MemoryFiles;
  /** Absent in simulations. */
  readonly switchPorts?: SwitchPorts;
  /** See `QemuProcess.guardIgnoreShared`. */
  readonly guardIgnoreShared?: (domain: DomainReference) => IgnoreSharedGuard;
  /** Absent in simulations. */
  readonly monitorTaintOf?: (id: DomainId) => MonitorTaint;
  /** Call it before the first QMP command of a run. */
  readonly noteOwnTaint?: (id: DomainId) => void;
  readonly streams: DomainStreams;
  readonly ram: DomainRam;
  readonly disks: DomainDiskHost;
  /** Absent if the agent does not see libvirt's files, as in simulations. */
  readonly firmwareState?: FirmwareStateHost | undefined;
  readonly findUnmetNeeds: FindUnmetNeeds;
  /** Throws unless this host allows everything in a peer's XML. Looks at no file. */
  checkXml(domain: XmlElement, id?: DomainId): void;
  /** As `checkXml`, and also follows the links and backing chains of the domain's files. */
  checkXmlAndFiles(domain: XmlElement, done: Completion<void>): void;
  /**
   * The QEMU that libvirt runs for the domain, found without asking libvirtd. Null if none. Without
   * `uuid`, any domain of that name counts.
   */
  findQemu(name: string, uuid?: string): ProcessId | null;
  /** Why the domain's last QEMU ended. Throws if libvirt's record of that cannot be read. */
  exitCauseOf(name: string): ExitCause;
  /** Durably stores a definition that is about to be dropped, and tells the operator where. */
  keepDefinition(id: DomainId, xml: string, done: Completion<void>): void;
  /**
   * Durably copies an NVRAM into the directory of a shared disk, and completes with the copy's path.
   * If that fails, it tells the operator and completes with null. Absent in simulations.
   */
  readonly copyNvramBeside?: (nvram: string, disk: string, done: Completion<string | null>) => void;
  /** Reports the progress of the QEMU that libvirt is starting, until the returned function is called. */
  readonly watchQemuStartProgress?: (
    name: string,
    onProgress: OnProgress | undefined,
  ) => () => void;
  /** Marks this agent's keepers for a domain. It stays the same when the agent restarts. */
  keeperProcessLabel(name: string): string;
  /** The living keepers with this label. Throws if it cannot tell. */
  findKeepers(label: string): readonly ProcessId[];
  process(id: ProcessId): HostProcess;
  /** Runs `work` after the current call. Unlike a timer, it adds nothing to the downtime. */
  later(work: () => void): void;
}

/** Who sent the running domain its first QMP command through libvirt. Later ones leave no trace. */
export type MonitorTaint = 'none' | 'own' | 'foreign' | 'unknown';

export interface HookState extends Pick<DomainHook, 'problem'> {
  /**
   * From now on, libvirt leaves the owners of the domain's images in these files and directories
   * alone when its QEMU ends. Throws when the disk is full.
   */
  preserveImageOwners(uuid: string, paths: readonly string[]): void;
  /** The same for further paths, until this QEMU ends. It never waits for a disk or fails. */
  preserveParkedImageOwners(uuid: string, paths: readonly string[]): void;
}

/** A QEMU or a keeper. Neither is a child that the agent could wait for. */
export interface HostProcess {
  readonly storage: HandoverStorageControl;
  isAlive(): boolean;
  isFrozen(): boolean;
  /** A SIGTERM waits for the frozen process. */
  hasPendingSigterm(): boolean;
  /**
   * Holds QEMU's end of libvirtd's monitor open, so that libvirtd does not notice when QEMU ends.
   * Returns the function that lets go, or null if the agent cannot do this.
   */
  holdMonitor(): (() => void) | null;
  /** Known also while the process is frozen. */
  openFiles(): readonly string[];
  /** SIGSTOP. Completes when every thread is stopped. */
  freeze(done: Completion<void>): void;
  thaw(): void;
  /** SIGKILL. Completes when the process is gone. Idempotent. */
  kill(done: Completion<void>): void;
  throttle(throttle: Throttle, done: Completion<void>): void;
  liftThrottle(): void;
}

/** `socketPath` only identifies the process, as `libvirt:UUID:PID`. */
export interface DomainReference extends GuestReference {
  readonly uuid: string;
  readonly memoryBytes: number;
}

/** What a restarted agent must know about a domain to finish or undo a migration. Plain JSON. */
export interface DomainRecord extends DomainId {
  /** The disks that the operator declared shared. */
  readonly sharedDisks?: readonly string[];
  /** The images that the last migration took for shared, whether declared or not. */
  readonly sharedImages?: readonly string[];
  /** The QEMU that the note is about. Absent until Prepare has started it. */
  readonly pid?: number | undefined;
  readonly keeper?: ProcessId | undefined;
  /** It has not run since dwcp restored its memory. Until it has, libvirt says that a migration paused it. */
  readonly isPausedSinceRestore?: true | undefined;
  /**
   * Set from before Begin until the migration is undone, or the source is removed. A note that
   * replaces a lost one has it too, although there may have been no migration.
   */
  readonly outgoing?: OutgoingDomainRecord | undefined;
  /** Set from before Prepare until the domain has arrived and is defined, or is discarded. */
  readonly incoming?: IncomingDomainRecord | undefined;
}

export interface OutgoingDomainRecord {
  /** The VM ran when Perform began, so a pause is the migration's. */
  readonly wasRunning: boolean;
  /** QEMU's `downtime-limit` before the migration. */
  readonly downtimeLimitMs: number;
  /** Of the definition that the destination has. */
  readonly definitionChecksum?: number;
}

export interface IncomingDomainRecord {
  /** The checked XML to define once the domain has arrived. */
  readonly definition: string;
  /** Finish may have been sent, so the VM may have run. */
  readonly isFinishing: boolean;
  /** Finish has succeeded, and only the definition is missing. */
  readonly hasArrived?: true;
}

/** Notes outlive the agent, but need not outlive the host. */
export interface DomainRecords {
  all(): readonly DomainRecord[];
  /**
   * The records that `all` could not read, each once: when it is readable, unless it was replaced.
   */
  takeNewlyReadableRecords(): readonly DomainRecord[];
  read(name: string): DomainRecord | null;
  /** Why a note that exists cannot be read, or null. */
  readErrorOf(name: string): DwcpError | null;
  /** Throws when the disk is full. */
  write(record: DomainRecord): void;
  remove(name: string): void;
}

/** The metadata that libvirt lacks during a migration, by the domain's UUID. It outlives the host. */
export interface SnapshotStore {
  /** Also true if that is unknown, so that `read` reports the failure. */
  has(uuid: string): boolean;
  read(uuid: string, done: Completion<readonly Snapshot[]>): void;
  write(uuid: string, snapshots: readonly Snapshot[], done: Completion<void>): void;
  remove(uuid: string): void;
}

export interface SwitchPorts {
  read(uuid: string, done: Completion<SwitchPortData>): void;
  write(uuid: string, data: SwitchPortData, done: Completion<void>): void;
}

export interface StreamSocket {
  readonly path: string;
  /** The path as libvirt's `migrate_uri`. */
  readonly uri: string;
  /** Removes the socket. Idempotent. */
  remove(): void;
}

export interface StreamedVm extends Pick<QemuProcess, 'execute'> {
  readonly pid: number;
  readonly memoryBytes: number;
}

export interface DomainStreams {
  /** An unused path, which the domain's QEMU may create. Throws if there is none. */
  newSocket(domain: string): StreamSocket;
  /** The host's cores. Absent if its page carrier takes no multifd channels. */
  readonly multifdCoreCount?: number | undefined;
  /** As `SourceMemory.openPageCarrier`. */
  openPageCarrier(options: CarrierOptions, vm: StreamedVm, key: DigestKey): MigrationStreamCarrier;
  /** As `SourceMemory.openByteCarrier`. */
  openByteCarrier(options: CarrierOptions): MigrationStreamCarrier;
  planVideoRescan(vm: StreamedVm, done: Completion<RamRescan | undefined>): void;
  findMemoryBlocks(vm: StreamedVm, done: Completion<readonly RamBlock[]>): void;
  openDigests(
    vm: StreamedVm,
    options: SourceDigestOptions,
    done: Completion<RamDigestsWithCoverage>,
  ): void;
  /** As `DestinationSlot.openStreamFeeder`. */
  openStreamFeeder(options: QemuFeederOptions, pid: number): MigrationStreamFeeder;
  /** Digests of a destination QEMU's own memory. */
  openDestinationDigests(pid: number, options: IncomingOptions): RamDigests;
}
