/**
 * The Hypervisor port: VMs that run, and the two ends of migrating one. The migration session drives every kind of
 * VM through these same steps. How a kind finds its dirty pages or carries its stream is its own affair.
 * Every hypervisor implements the required members. An optional member is a feature that the session does without, and
 * `ports/qemu/` has what only QEMU needs.
 *
 *   source  preflight -> openOutgoing -> round* -> stopAndCopy -> fence -> (fenced is durable, then sent) -> digests -> destroySource
 *                                                                     \-> abort, before `fenced` was sent
 *   target  prepareIncoming -> loaded -> (the commit is applied) -> resume
 *                                    \-> discard
 *
 * An agent that dies during the rounds leaves both guests alive. The destination's guest keeps the pages in
 * its memory:
 *
 *   source  openOutgoing -> held* -> round* ...      target  [adopt, or suspend] -> resumeIncoming -> held* ...
 */
import type { OpenImage } from '../protocols/ownership/history/types.ts';
import type { Completion, DwcpError } from '../util/errors.ts';
import type { GuestKind } from './guest-kinds.ts';
import type { DigestKey } from './memory.ts';
import type { QemuSettings } from './qemu/host.ts';
import type {
  PostcopyGuest,
  PostcopySource,
  ReturnPathSource,
  StreamDestinationOptions,
  StreamSourceOptions,
} from './qemu/stream.ts';
import type { TransferProfile } from './transfer-profile.ts';
import type { BulkLink, PageClasses, TransferName } from './transport.ts';

export interface Hypervisor {
  readonly kind: GuestKind;
  /**
   * Takes over a guest, running or frozen, that an earlier agent left. `ERR_DWCP_GUEST_FAILED` says
   * that its process is gone for certain; with any other code it may live.
   */
  adopt(reference: GuestReference, done: Completion<Guest>): void;
  /** Fails with a preflight code when this host cannot take the guest. One per attempt. */
  prepareIncoming(options: IncomingOptions, done: Completion<IncomingGuest>): void;
  /** Fails where `prepareIncoming` would, and leaves nothing behind. Absent in models, which have no dry runs. */
  checkIncoming?(
    description: GuestDescription,
    done: Completion<void>,
    mayPostcopy?: boolean,
  ): void;
  /** The process is a recorded VM now, and never counts as an orphan, even if the record is lost. Never throws. */
  protect?(reference: GuestReference): void;
  /** Kills the processes of unfinished starts and migrations, except those in `keep`. */
  removeOrphans(keep: ReadonlySet<string>, done: Completion<readonly string[]>): void;
}

export type { GuestKind };

/** The data that finds a guest again after its agent restarted. Plain JSON, kept in the data directory. */
export interface GuestReference {
  readonly kind: GuestKind;
  readonly name: string;
  /** Process identity: a pid alone may have been reused. */
  readonly pid: number;
  /** Field 22 of `/proc/PID/stat`, in clock ticks since boot. */
  readonly startTicks: number;
  /** Control socket: the memory guest's own, or QMP. */
  readonly socketPath: string;
}

export interface GuestDescription {
  readonly kind: GuestKind;
  readonly name: string;
  readonly memoryBytes: number;
  readonly pageBytes: number;
  /** Compared for equality by the preflight; the key names what differs. */
  readonly machine: Readonly<Record<string, string>>;
  /** The data from which the destination builds the empty incoming guest; opaque to the session. */
  readonly launch: Readonly<Record<string, unknown>>;
  /** The disks that move with the guest. Absent means none. */
  readonly disks?: readonly DiskDescription[];
}

export interface DiskDescription {
  /** The name that operators use, unique within the guest. */
  readonly name: string;
  readonly format: string;
  /** The virtual size, which the guest sees. */
  readonly sizeBytes: number;
  /** The space that the image takes at the source. */
  readonly usedBytes: number;
}

export const DISK_POLICIES = ['auto', 'shared', 'copy'] as const;
export type DiskPolicy = (typeof DISK_POLICIES)[number];

export interface DiskWishes {
  /**
   * The policy for disks not declared shared. `copy` copies them. `auto` copies them too, except disks on a network
   * file system that the destination provably sees. `shared`, the default, refuses a guest with such a writable disk.
   */
  readonly disks?: DiskPolicy;
  /** Overrides of `disks`, keyed by disk name: `copy`, `shared`, or an absolute target path at the destination. */
  readonly diskChoices?: Readonly<Record<string, string>>;
  /** Allows overwriting the files and devices that `diskChoices` names. Default false. */
  readonly overwriteDisks?: boolean;
}

/** The options of a migration that decide what its guest takes along, and by which data path. */
export interface MoveWishes extends DiskWishes {
  readonly mayThrottle: boolean;
  readonly mayPostcopy?: boolean;
  /** The flag `direct-memory`; asked only where nothing else speaks against the direct path. */
  readonly mayGoDirect?: () => boolean;
}

export interface Guest extends Partial<PostcopyGuest> {
  readonly reference: GuestReference;
  readonly description: GuestDescription;
  /** The data path found by the last probe. Null before the first probe. Absent for kinds that always go direct. */
  readonly memory?: MemoryRoad | null;
  /** As the last call of `state` found them. Absent for kinds that any host can run. */
  readonly needs?: GuestNeeds;
  /** The guest's current description, with the disks to copy. Absent when `description` cannot change. */
  describe?(wishes: MoveWishes, done: Completion<GuestDescription>): void;
  /** Called once when the process is gone. */
  onExit(listener: (error: DwcpError | null) => void): void;
  state(done: Completion<GuestState>): void;
  /** The writable images that the VM has open now. Absent for kinds without disks. */
  images?(done: Completion<readonly OpenImage[]>): void;
  /** The workload's own account of itself, where the guest has one. */
  workload(done: Completion<WorkloadReport | null>): void;
  /** Measures for a moment how many bytes a second the guest writes. Absent where `workload` tells. */
  dirtyRate?(done: Completion<number>): void;
  /** Fails with a preflight code when the guest cannot move. Runs before the destination is contacted. */
  preflight(options: PreflightOptions, done: Completion<void>): void;
  /**
   * Resumes the guest once the log confirms this host as owner, never on a time-out. A guest that was paused by its
   * operator or shut itself down stays stopped.
   */
  unfence(done: Completion<void>): void;
  /** Like {@link IncomingGuest.arriveHeld}, for a guest that an earlier agent received. */
  arriveHeld?(done: Completion<Guest>): void;
  /** Whether a guest that arrived by post-copy has all of its memory. Absent for kinds without post-copy. */
  hasAllMemory?(done: Completion<boolean>): void;
  openOutgoing(options: OutgoingOptions, done: Completion<OutgoingMigration>): void;
  /** Continues receiving a partial guest over a new link. Absent when the process cannot continue without its agent. */
  resumeIncoming?(options: IncomingOptions, done: Completion<IncomingGuest>): void;
  /** Presses the power button; the guest may take its time, or ignore that. Absent where there is no button. */
  powerOff?(done: Completion<void>): void;
  /** Completes when the process has exited. */
  kill(done: Completion<void>): void;
  /** Drops the agent's handles. The guest's process is not touched. */
  detach(): void;
  /** A permanent `detach`: no later agent kills the guest. Absent for kinds that only an agent can manage. */
  release?(done: Completion<void>): void;
}

/** What placement must know of a guest beyond its description. */
export interface GuestNeeds {
  /** Null while unknown. */
  readonly cpu: CpuNeeds | null;
  /** Why the hypervisor cannot migrate the guest to any host, in its own words. Null when it can. */
  readonly blocker: string | null;
}

export interface CpuNeeds {
  /** The key in `QemuOffer.cpuFeatures` to compare with: the accelerator, followed by ` host` for `-cpu host`. */
  readonly kind: string;
  readonly features: readonly string[];
}

/** The host's settings for opening a guest. */
export interface GuestHost extends QemuSettings {
  readonly dataDir: string;
}

/** Made by `memoryGuest(...)` or `qemuGuest(...)`. */
export interface GuestHandle {
  readonly kind: GuestKind;
  readonly name: string;
  /** Throws a `DwcpError` for invalid options. Runs before the guest is registered or started. */
  readonly check?: () => void;
  readonly open: (host: GuestHost) => Promise<Guest>;
  /** `open` takes over a process that is running already. Default false: `open` starts one. */
  readonly adoptsProcess?: boolean;
  /**
   * Applies this handle's declarations to a managed guest of the same name. False when `pid` is a different process.
   */
  readonly declareAgain?: (host: { readonly dataDir: string; readonly pid: number }) => boolean;
}

export type GuestState = 'running' | 'paused' | 'fenced';

/** Figures that the guest keeps in its own memory, so that they survive every migration. */
export interface WorkloadReport {
  readonly operations: number;
  /** Longest time between two operations since the last reset, as the guest's clock saw it. */
  readonly longestGapMs: number;
  /** Accounts sum to the constant, and no operation number is missing or doubled. */
  readonly invariantHeld: boolean;
  /** Distinct pages dirtied per second times the page size, achieved. */
  readonly dirtyBytesPerSec: number;
  readonly askedDirtyBytesPerSec: number;
}

export interface PreflightOptions {
  /** How the migration will be checked; not every guest can be compared after it runs elsewhere. */
  readonly verify: 'after' | 'strict' | 'off';
  /** The disks that move with the guest, and so need not be shared. */
  readonly disks?: readonly DiskDescription[];
  /** The description's `launch`. */
  readonly launchJson?: string;
  /** Post-copy may be used, so memory goes in the hypervisor's own stream. Default false. */
  readonly allowPostcopy?: boolean;
}

export interface OutgoingOptions extends TransferName, StreamSourceOptions {
  readonly link: BulkLink;
  readonly migrationId: string;
  readonly digestKey: DigestKey;
  /** From the destination's prepareIncoming. */
  readonly endpoint: IncomingEndpoint;
  /** The `launch` that the incoming guest was built from. The guest must still match at the fence. */
  readonly launch?: GuestDescription['launch'];
  /** The disks announced to the destination. Absent means none. */
  readonly disks?: readonly DiskDescription[];
  readonly maxDowntimeMs: number;
  readonly profile: TransferProfile;
  /** Memory is compared once the VM runs at the destination, so the destination must digest landing pages; default false. */
  readonly comparesAfter?: boolean;
  /** The guest may be slowed down so that it converges; default false. */
  readonly mayThrottle?: boolean;
  readonly onFailure: (error: DwcpError) => void;
}

/**
 * The way a guest's memory travels. On the `direct` path dwcp's engine reads and writes the RAM in place. On the
 * `stream` path the hypervisor's own stream carries the RAM, and `reason` says why.
 */
export type MemoryRoad =
  | { readonly road: 'direct'; readonly reason: null }
  | { readonly road: 'stream'; readonly reason: string };

export interface OutgoingMigration extends Partial<ReturnPathSource>, Partial<PostcopySource> {
  /** Absent for kinds of guest that always go direct. */
  readonly memory?: MemoryRoad;
  /** True when the default comparison should run before the switchover, if it fits into the downtime. */
  readonly comparesBefore?: boolean;
  /** Says which guest memory `digests` leaves out. The migration then cannot be called verified. */
  readonly uncompared?: string | null;
  /** The first round sends all pages, and later rounds the dirtied pages. Completes when all are acknowledged. */
  round(done: Completion<RoundReport>): void;
  /** A random key for this outgoing migration, under which the peer hashes the pages it holds. */
  readonly holdKey?: Uint8Array;
  /**
   * Compares the hashes of the destination's pages (`PAGE_HASH_BYTES` each) before the first round, which then skips
   * the equal pages. Completes with their count. Absent when a migration cannot reuse earlier pages.
   */
  held?(firstPage: number, hashes: Uint8Array, done: Completion<number>): void;
  /**
   * Takes this share of its processor time from the guest, 1 to 99, until it is stopped or the migration
   * ends. `ERR_DWCP_UNSUPPORTED` where a guest of this kind cannot be slowed down, or must not be.
   */
  throttle(percent: number, done: Completion<void>): void;
  /** A cheap sample; safe at any time. */
  progress(): TransferProgress;
  /**
   * Stops the guest, confirms that every writer stopped, then scans and sends the rest. Done when
   * all was acknowledged (memory) or handed to the peer's side (QEMU: its `loaded` says the rest).
   */
  stopAndCopy(done: Completion<RoundReport>): void;
  /** Completes when every thread of the guest is stopped. Only `unfence` or `abort` can then run the guest. */
  fence(done: Completion<void>): void;
  /** Digests of the frozen memory itself, never of send buffers; all ones for a page that the guest gave up. */
  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void;
  /**
   * Resumes the guest here. Allowed before `fenced` is sent, or once the abort is decided. A pending `stopAndCopy`
   * fails and no longer stops the guest. Idempotent.
   */
  abort(done: Completion<void>): void;
  /** After the commit: the source guest is killed for good. Idempotent. */
  destroySource(done: Completion<void>): void;
  /** The node stops: closes what this process holds, and leaves the guest as a dead agent would. Absent in models. */
  detach?(): void;
}

export interface RoundReport {
  readonly sentPages: number;
  /** The bytes that are dirty now, or the hypervisor's own estimate. */
  readonly remainingBytes: number;
  readonly elapsedUs: number;
  /** The guest stopped by itself at the end of this round (QEMU's own switch-over). */
  readonly stopped: boolean;
  /** In the last round: the guest was already paused or shut down, and must arrive stopped. */
  readonly isHeld?: boolean;
}

export interface TransferProgress extends PageClasses {
  readonly rawBytes: number;
  readonly wireBytes: number;
  readonly ackedBytes: number;
  readonly remainingBytes: number;
  readonly dirtyBytesPerSec: number;
  /** For each copied disk: the image at the destination, and the disk's share of `wireBytes`. */
  readonly disks?: readonly { readonly file: string; readonly wireBytes: number }[];
}

export interface IncomingOptions extends TransferName, StreamDestinationOptions {
  readonly link: BulkLink;
  readonly migrationId: string;
  readonly digestKey: DigestKey;
  readonly description: GuestDescription;
  /** The source's verify mode. When absent, no comparison is possible once the guest runs. */
  readonly verify?: 'after' | 'strict' | 'off';
  readonly onFailure: (error: DwcpError) => void;
  /** The incoming guest's process died and another has taken its place, from the first page on. */
  readonly onReplaced?: (reference: GuestReference, reason: string) => void;
  /** The incoming guest of an earlier attempt, which is ended; see {@link IncomingGuest.keepsPages}. */
  readonly former?: Guest;
}

/** The destination's parameters for the source's `openOutgoing`. Plain JSON. */
export type IncomingEndpoint = Readonly<Record<string, unknown>>;

export interface IncomingGuest {
  readonly endpoint: IncomingEndpoint;
  /**
   * The process cannot go on after an agent's death, but its successor can take its memory over. The successor's
   * endpoint then says `holdsPages`, and the source asks for their hashes.
   */
  readonly keepsPages?: boolean;
  /** The current process, which may change: see {@link IncomingOptions.onReplaced}. */
  readonly reference: GuestReference;
  /**
   * Called once the source reports that everything is sent. Completes when the guest could run. In post-copy `resume`
   * comes first, and this call completes when all memory has arrived.
   */
  loaded(done: Completion<void>): void;
  /**
   * Digests of the pages as they arrived, `PAGE_DIGEST_BYTES` each. What the hypervisor itself writes to memory while
   * it loads the devices does not count.
   */
  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void;
  /**
   * Hashes the memory itself under `key`, `PAGE_HASH_BYTES` per page. No page may be landing meanwhile. Absent when a
   * migration cannot reuse earlier pages.
   */
  held?(firstPage: number, pageCount: number, key: Uint8Array, done: Completion<Uint8Array>): void;
  /** Stops receiving, and keeps the landed pages for {@link Guest.resumeIncoming}. */
  suspend?(done: Completion<Guest>): void;
  /** Only after the commit is applied. */
  resume(done: Completion<Guest>): void;
  /** Replaces `resume` for a guest that was already stopped at its source. Absent for kinds that never are. */
  arriveHeld?(done: Completion<Guest>): void;
  /** As {@link OutgoingMigration.detach}. */
  detach?(): void;
  /** Kills the incoming guest. Idempotent. */
  discard(done: Completion<void>): void;
}
