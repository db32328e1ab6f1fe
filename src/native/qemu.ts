/**
 * Native parsing of QEMU's migration stream. JavaScript sees page numbers, but never page contents.
 */
import type { DigestKey, PageSet, Region } from '../ports/memory.ts';
import { addon, coded } from './addon.ts';
import { keyBytes } from './memory.ts';

export interface QemuAddon {
  qemuRoundTrip(bytes: Uint8Array, pieceBytes: number, multifd: boolean): QemuStreamAccount;
  readonly QemuSource: new (
    onEvents: (events: readonly QemuSourceEvent[]) => void,
    shadow: Region,
    listenPath: string,
    controlPath: string,
    backlogBytes: number,
  ) => NativeQemuSource;
  readonly DeviceGate: new (
    onEvents: (events: readonly DeviceGateEvent[]) => void,
    listenPath: string,
    onwardPath: string,
  ) => NativeDeviceGate;
  readonly QemuTarget: new (
    onEvents: (events: readonly QemuTargetEvent[]) => void,
    staging: Region,
    listenPath: string,
    qemuPath: string,
    digestKey: Uint8Array | null,
    ramPages: number,
  ) => NativeQemuTarget;
}

/** The counts from parsing a stream, and the stream's bytes after serialising it again. */
export interface QemuStreamAccount {
  readonly bytes: Uint8Array;
  readonly pages: number;
  readonly zeroPages: number;
  readonly deltas: number;
  /** The bytes that were passed through unparsed, and the reason. */
  readonly opaqueBytes: number;
  readonly opaqueReason: string;
  readonly ramEnded: boolean;
  /** The size of each RAM block in bytes, by name. */
  readonly blocks: Readonly<Record<string, number>>;
}

/** For tests: parses a connection's bytes in pieces of `pieceBytes`, and serialises them again. */
export function qemuRoundTrip(
  bytes: Uint8Array,
  pieceBytes: number,
  connection: 'main' | 'multifd',
): QemuStreamAccount {
  return addon.qemuRoundTrip(bytes, pieceBytes, connection === 'multifd');
}

export interface QemuSourceEvent {
  /**
   * The event types:
   * - `pages`: the stream can be parsed, and its pages are extracted.
   * - `passThrough`: the stream is forwarded unchanged.
   * - `dirty`: there are pages to take.
   * - `ramEnded`: no more pages will come.
   * - `written`: the whole stream is written. Not every QEMU's stream produces this event.
   * - `failed`: the stream became unparsable after pages had already been taken.
   */
  readonly type: 'pages' | 'passThrough' | 'dirty' | 'ramEnded' | 'written' | 'failed';
  readonly message: string;
}

export interface NativeQemuSource {
  /**
   * Adds the pages that are waiting to be sent to `pages`, stops counting them as waiting, and
   * returns their number.
   */
  takeDirty(pages: PageSet): number;
  /** While reading is off, QEMU blocks on writing its stream, but its guest keeps running. */
  setReading(reading: boolean): void;
  /** Tells the destination that a pre-copy round has ended. */
  endRound(): void;
  /**
   * Lets QEMU's device state be sent; call it after taking the last dirty page. The destination
   * holds the device state back until it has written all chunks of pages up to `lastSequence`. Pass
   * 0 if they are already written.
   */
  release(lastSequence: number): void;
  counters(): QemuSourceCounters | null;
  close(): void;
}

export interface QemuSourceCounters {
  /** The page records in QEMU's stream: those with data, and those for zero pages. */
  readonly pages: number;
  readonly zeroPages: number;
  /** The zero pages that never held data. These pages are not sent. */
  readonly stillZeroPages: number;
  readonly dirtyPages: number;
  /** The number of pages in the shadow, the agent's copy of the guest's RAM. */
  readonly shadowPages: number;
}

export interface QemuSourceOptions {
  readonly shadow: Region;
  /** The socket that QEMU will connect to. */
  readonly listenPath: string;
  /**
   * The Unix socket through which everything in QEMU's stream other than RAM pages is passed on, to
   * be sent to the destination as plain bytes.
   */
  readonly controlPath: string;
  /** Reading from QEMU pauses while this many bytes of pages wait to be taken. */
  readonly backlogBytes: number;
}

export function openQemuSource(
  options: QemuSourceOptions,
  onEvent: (event: QemuSourceEvent) => void,
): NativeQemuSource {
  const { shadow, listenPath, controlPath, backlogBytes } = options;
  const onEvents = (events: readonly QemuSourceEvent[]): void => events.forEach(onEvent);
  return coded(() => new addon.QemuSource(onEvents, shadow, listenPath, controlPath, backlogBytes));
}

export interface QemuTargetEvent {
  /**
   * The event types:
   * - `round`: a round of pages ended at the source.
   * - `fed`: QEMU has read the pages that it was given.
   * - `ramEnded`: the last `feed` is due once chunk `lastSequence` is written.
   * - `lost`: QEMU is gone, and may be replaced.
   * - `replaced`: the new QEMU is connected and has received nothing yet.
   * - `failed`: the source's stream is malformed.
   * - `dedicated`: the stream comes over the connection from `takeConnection`.
   * - `unplaced`: its pages could not be written into QEMU's memory.
   */
  readonly type:
    | 'pages'
    | 'passThrough'
    | 'round'
    | 'fed'
    | 'ramEnded'
    | 'lost'
    | 'replaced'
    | 'dedicated'
    | 'unplaced'
    | 'failed';
  readonly message: string;
}

export interface NativeQemuTarget {
  /**
   * Sends QEMU `pages` from the staging region, and `zeros` as zero pages. With `last`, the device
   * state follows.
   */
  feed(pages: PageSet, zeros: PageSet, last: boolean): void;
  /** Switches to a new QEMU that listens on `qemuPath`; see {@link giveQemu}. */
  replace(qemuPath: string): void;
  /**
   * Reads the source QEMU's stream from a copy of the socket `fd`, if it comes that way. The pages
   * of the RAM block that has `ramPages` pages are written straight to `address` in process `pid`.
   */
  takeConnection(fd: number, pid: number, address: bigint, ramPages: number): void;
  /** Writes the pages of a stream that passes unparsed through the link in the same way. */
  allowPlacing(pid: number, address: bigint, ramPages: number): void;
  counters(): QemuTargetCounters | null;
  /**
   * Returns the page digests of the RAM block that has `ramPages` pages, as the block was written
   * to QEMU. A page that was never written has a digest of all ones. Null before the last page,
   * after `close`, and if the stream could not be parsed or has no single block of that size.
   */
  fed(ramPages: number): Uint8Array | null;
  close(): void;
}

export interface QemuTargetCounters {
  /** The number of pages of the guest's RAM; 0 until it is known. */
  readonly pages: number;
  readonly fedPages: number;
  readonly fedZeroPages: number;
  readonly queuedPages: number;
  readonly queuedZeroPages: number;
  readonly busyUs: number;
  /** The sequence number of the last chunk of pages. Valid once the `ramEnded` event has come. */
  readonly lastSequence: number;
}

export interface QemuTargetOptions {
  readonly staging: Region;
  /**
   * The Unix socket on which everything in the source QEMU's stream other than RAM pages arrives.
   */
  readonly listenPath: string;
  /** The socket on which QEMU waits for its migration. */
  readonly qemuPath: string;
  readonly digestKey: DigestKey;
  /**
   * If the stream is forwarded to QEMU unchanged: the size in pages of the RAM block whose digests
   * are computed on the way. If absent, none are computed.
   */
  readonly ramPages?: number;
}

/** Switches `target` to a new QEMU. Throws if none listens on `qemuPath`. */
export function giveQemu(target: NativeQemuTarget, qemuPath: string): void {
  coded(() => target.replace(qemuPath));
}

/** Lets `target` read the stream from the socket `fd`, and write its pages into QEMU's `ram`. */
export function giveConnection(
  target: NativeQemuTarget,
  fd: number,
  ram: { readonly pid: number; readonly address: bigint; readonly memoryBytes: number },
): void {
  coded(() => target.takeConnection(fd, ram.pid, ram.address, ram.memoryBytes / 4096));
}

export function openQemuTarget(
  options: QemuTargetOptions,
  onEvent: (event: QemuTargetEvent) => void,
): NativeQemuTarget {
  const { staging, listenPath, qemuPath, digestKey, ramPages = 0 } = options;
  const onEvents = (events: readonly QemuTargetEvent[]): void => events.forEach(onEvent);
  return coded(
    () =>
      new addon.QemuTarget(onEvents, staging, listenPath, qemuPath, keyBytes(digestKey), ramPages),
  );
}

export interface DeviceGateEvent {
  /**
   * `paused`: QEMU has paused the VM and drained its disks, and the rest of its stream is held back.
   * `failed`: the gate has closed both of its sockets.
   */
  readonly type: 'paused' | 'failed';
  readonly message: string;
}

export interface NativeDeviceGate {
  /** Forwards the device state. Call it only after the event `paused`. */
  open(): void;
  close(): void;
}

/**
 * Listens at `listenPath` for the stream of a QEMU that has `x-ignore-shared` on, and forwards it
 * to `onwardPath` in the form that a QEMU without that capability loads.
 */
export function openDeviceGate(
  { listenPath, onwardPath }: { readonly listenPath: string; readonly onwardPath: string },
  onEvent: (event: DeviceGateEvent) => void,
): NativeDeviceGate {
  const onEvents = (events: readonly DeviceGateEvent[]): void => events.forEach(onEvent);
  return coded(() => new addon.DeviceGate(onEvents, listenPath, onwardPath));
}
