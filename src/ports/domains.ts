/** libvirt's domains as VMs of the cluster: what the log keeps of one, and what a host must do for it. */

import type { Completion, DwcpError, Outcome } from '../util/errors.ts';
import type { Guest } from './hypervisor.ts';
import type { DomainId } from './libvirt/daemon.ts';
import type { SavedMemories } from './libvirt/saved-memory.ts';
import type { WritableDisk } from './vmm/disk-images.ts';
import type { OnProgress } from './vmm/progress.ts';

/** Lists libvirt's domains. It is `node.domains`. */
export interface Domains {
  /**
   * The names of all domains in this host's libvirt, running or not. `unmanaged` leaves out those
   * that the cluster knows by both name and UUID. `unmanagedRunning` also leaves out those that are
   * off, and needs no libvirt.
   */
  local(which?: 'all' | 'unmanaged' | 'unmanagedRunning'): Promise<readonly string[]>;
  /** The domains of all hosts that are no VMs of the cluster, as each host last reported them. */
  unmanaged(): readonly UnmanagedDomain[];
  /** The managed domains in this host's copy of the log, by name. */
  list(): Promise<readonly DefinedDomain[]>;
  /** The same without their disks, which take seconds to read in thousands of new definitions. */
  summaries(): Promise<readonly DomainSummary[]>;
  /** Why a host with this one's allow list would refuse the managed domain, or null. It reads no file. */
  objectionTo(vm: string): DwcpError | null;
}

/** A domain in some host's libvirt that the cluster does not manage. */
export interface UnmanagedDomain {
  readonly name: string;
  readonly uuid: string;
  readonly host: string;
  /** `unknown` while that host is down. */
  readonly state: 'running' | 'paused' | 'off' | 'unknown';
  /** It is an old copy of a managed domain, and dwcp could not remove it safely. */
  readonly isLeftover: boolean;
  /** Why it is not adopted or removed, and what to do. */
  readonly reason: string;
}

/** A libvirt domain to adopt. */
export interface DomainOptions {
  /** The domain's name in libvirt, which becomes the name of the VM. */
  readonly name: string;
  /**
   * Files, devices and whole directories that every host sees, besides those of the setting
   * `storage.shared`. All other disks count as local, and so do NVRAM and TPM state. By default an
   * earlier adoption's list is kept.
   */
  readonly sharedDisks?: readonly string[] | undefined;
  /** By default taken over from libvirt, or from an earlier adoption. */
  readonly autostart?: boolean | undefined;
  /** The operator asserts that this host's definition and files are the ones to boot. */
  readonly disksAreCurrent?: boolean | undefined;
}

/** Describes a domain to adopt. Created by `libvirtGuest(...)`. */
export interface DomainHandle {
  readonly name: string;
  readonly domain: DomainOptions;
}

/** A domain in a listing. Its XML is left out, because it can hold passwords. */
export interface DefinedDomain {
  readonly vm: string;
  readonly spec: Pick<DomainSpec, 'kind' | 'uuid' | 'sharedDisks'> & {
    /** Disks, NVRAM and TPM state that only one host has. A domain with any cannot fail over. */
    readonly localDisks: readonly string[];
  };
  readonly memoryBytes: number;
  readonly owner: string | null;
  /** Present if it has no owner: the host where it last ran, whose libvirt has its definition. */
  readonly lastHost?: string;
  readonly autostart: boolean;
  /** Present after a restore or a recovery, until an operator confirms the VM. */
  readonly isUnconfirmed?: boolean;
  /** Present if it was deleted in libvirt. It stays off until `vms.start` brings it back. */
  readonly isDeleted?: boolean;
}

/** A managed domain, as {@link Domains.summaries} lists it. */
export type DomainSummary = Omit<DefinedDomain, 'spec'>;

/** A domain's definition in the log. */
export interface DomainSpec {
  readonly kind: 'libvirt';
  readonly uuid: string;
  /** The persistent definition, with its secrets. */
  readonly xml: string;
  readonly sharedDisks: readonly string[];
  /** Those of `sharedDisks` that only the setting `storage.shared` has declared. */
  readonly sharedBySetting?: readonly string[] | undefined;
  /** The host whose libvirt `xml` came from, and the VM's last ownership epoch at that time. */
  readonly host: string;
  readonly epoch: number;
  /** That host has the VM's memory in a managed save image. */
  readonly isSaved: boolean;
  /** The NVRAM and TPM state of `xml` that were seen to exist. Absent if 0.3.0 wrote the definition. */
  readonly firmwareState?: readonly string[] | undefined;
  /** The revision of the VM's history at which an operator declared the disks in `xml` current. */
  readonly currentAt?: number | undefined;
  /** The metadata of its snapshots and checkpoints, compressed and in base64. Absent if it has none. */
  readonly snapshots?: string | undefined;
  /** That host's libvirt had the autostart and the snapshots too. Absent after 0.4.0 or a restore. */
  readonly isInstalled?: true | undefined;
  /** That host's libvirt no longer has the domain under this name. It counts until the VM runs again. */
  readonly isDeleted?: true | undefined;
  /** The name that it has there instead, until the cluster's VM has it too. */
  readonly renamedTo?: string | undefined;
  /** Overlays that the VM was seen to run without, such as those of finished backups. */
  readonly unusedOverlays?: readonly DomainOverlay[] | undefined;
}

/** A qcow2 image on top of one of a domain's disks, and the time of its last write. */
export interface DomainOverlay {
  readonly file: string;
  readonly modifiedMs: number;
}

export interface ListedDomain extends DomainId {
  readonly state: 'running' | 'paused' | 'off';
  /** It has no definition, and vanishes when it stops. */
  readonly isTransient?: true | undefined;
}

/** A domain that is no VM of its host, as that host tells the others. */
export interface ReportedDomain extends ListedDomain {
  /** It has the UUID of another host's VM, and has outlived an attempt to remove it. */
  readonly isLeftover?: true | undefined;
  /** Why the last attempt to adopt or remove it failed. */
  readonly failure?: string | undefined;
}

/** A domain as its host listed it during its shutdown. */
export interface DepartedDomain extends DomainId {
  /** The locations of its writable disks. */
  readonly disks: readonly string[];
}

export interface ActiveDomain extends DomainId {
  readonly pid: number;
  readonly disks: readonly WritableDisk[];
}

/** A domain as this host's libvirt has it. */
export interface LocalDomain
  extends Pick<DomainSpec, 'uuid' | 'xml' | 'isSaved' | 'firmwareState'> {
  /** It has a QEMU, is getting one, or has just lost it. */
  readonly isActive: boolean;
  /** The overlays of an active domain's disks, as found before `xml` was read. Absent if unknown. */
  readonly overlays?: readonly DomainOverlay[] | undefined;
  /** The shared disks in this host's record of an active domain. Absent if it can read no record. */
  readonly recordedSharedDisks?: readonly string[] | undefined;
  readonly autostart: boolean;
  /** As in `DomainSpec`. A failure to read them does not hide the rest. */
  readonly snapshots: Outcome<string | undefined>;
}

/** What libvirt's hook asks before a domain gets a QEMU. */
export interface DomainStartQuery {
  readonly name: string;
  readonly uuid: string;
  /** The migration that the domain's XML names, or null. */
  readonly migrationId: string | null;
  /** Its writable disks, if the hook does not guard its UUID. */
  readonly unguardedDisks?: readonly WritableDisk[];
}

/** After this failure, the hook judges an unguarded domain as it does without an agent. */
export const UNDECIDED_CODE = 'ERR_DWCP_OUTCOME_UNKNOWN';

export interface DomainHook {
  /** Why `guardDomains` last failed. Until it succeeds, no domain may start or arrive here. */
  readonly problem?: DwcpError | null;
  readonly isInstalled: boolean;
  /** The UUIDs of the domains that the installed hook lets start only with the agent's consent. */
  guardedUuids(): readonly string[];
  /** Installs the hook for these UUIDs, durably, if libvirt is installed. It need not be running. */
  guardDomains(uuids: readonly string[], done: Completion<void>): void;
  /** Without an agent, the hook refuses other domains if they have one of these names or disks. */
  reserve(names: readonly string[], disks: readonly string[]): void;
  /** Answers the hook until the returned function is called. A failure refuses the start. */
  answerStartQueries(
    answer: (question: DomainStartQuery, done: Completion<void>) => void,
  ): () => void;
}

export interface InstallOptions {
  /** libvirt's own definition counts, if it has one, and not the log's. */
  readonly isHome: boolean;
  /** That definition has got the log's autostart and snapshots before. */
  readonly isInstalled: boolean;
  readonly autostart: boolean;
}

export interface DomainStartOptions extends InstallOptions {
  /** A shared disk, beside which the domain's UEFI variables move first. */
  readonly nvramNeighbor?: string | undefined;
  /** The log proves that the domain's `savedMemories` are current. It then starts from them, parked. */
  readonly restoresMemory?: boolean;
  readonly onProgress?: OnProgress;
  readonly onMemoryLost?: (error: DwcpError) => void;
}

export type DroppedSpec = Pick<DomainSpec, 'uuid' | 'xml' | 'snapshots'>;

/** This host's libvirt. A call about a domain waits while the hook runs for that domain. */
export interface LocalLibvirt {
  readonly hook: DomainHook;
  readonly savedMemories: SavedMemories;
  isPresent(): boolean;
  /** The host's own settings ask to save domains at its shutdown. */
  savesAtShutdown(): boolean;
  /** False only if the domain certainly has no QEMU here. It does not ask libvirtd. */
  mayBeRunning(name: string): boolean;
  list(done: Completion<readonly ListedDomain[]>): void;
  /** Fails with `ERR_DWCP_GUEST_BUSY` while the domain is transient, starts, migrates or has another job. */
  requireSettled(name: string, done: Completion<void>): void;
  /** The domains that have a QEMU. It does not call libvirt's daemon, which may be stopped or waiting for the hook. */
  activeDomains(done: Completion<readonly ActiveDomain[]>): void;
  /** Null if libvirt has no such domain, or is stopped and has neither its QEMU nor its saved memory. */
  read(name: string, done: Completion<LocalDomain | null>): void;
  /** The name under which libvirt has the domain, or only its managed save image. Null if it has neither. */
  find(id: DomainId, done: Completion<string | null>): void;
  define(xml: string, done: Completion<void>): void;
  /** Gives libvirt what it lacks of the log's definition, autostart and snapshots, as `start` does. */
  install(name: string, spec: DomainSpec, options: InstallOptions, done: Completion<void>): void;
  /** Keeps disks, NVRAM and TPM state. Saved memory, and what `spec` does not have, are set aside. */
  undefine(name: string, spec: DroppedSpec, done: Completion<void>): void;
  /** Stores the XML in this host's data directory, and tells the operator where. */
  keepDefinition(id: DomainId, xml: string, done: Completion<void>): void;
  setAutostart(name: string, autostart: boolean, done: Completion<void>): void;
  /** Tells a managed domain of changed shared disks. Throws a `DwcpError` if that cannot be stored. */
  readonly declareSharedDisks?:
    | ((id: DomainId, sharedDisks: readonly string[]) => void)
    | undefined;
  /** Ends what an earlier agent left of an incoming domain, if its record has become readable. */
  retryOrphanCleanup(): void;
  /** Why this host would not start a domain from the log's definition, or null. */
  check(name: string, spec: DomainSpec): DwcpError | null;
  /** Fails if this host lacks what `start` would need. Completes with what it may lack. */
  admit(name: string, spec: DomainSpec, isHome: boolean, done: Completion<readonly string[]>): void;
  /** Fails as `attach` does. */
  start(name: string, spec: DomainSpec, options: DomainStartOptions, done: Completion<Guest>): void;
  /**
   * Takes control of a domain that runs or is starting. After `ERR_DWCP_OUTCOME_UNKNOWN` it may be
   * running; after any other error it is off.
   */
  attach(name: string, sharedDisks: readonly string[], done: Completion<Guest>): void;
}
