/**
 * Native parsing of QEMU's migration stream. JavaScript sees page numbers, but never page contents.
 */

import type { AddressRange, DigestKey } from '../ports/memory.ts';
import type { RamRescan } from '../ports/vmm/ram.ts';
import { callNative, untypedAddon } from './addon.ts';
import type { DigestTableHandle, ReadBackArguments } from './digests.ts';
import { digestKeyBytes, type NativeRegion } from './memory.ts';

export interface QemuAddon {
  qemuRoundTrip(bytes: Uint8Array, pieceBytes: number, multifd: boolean): QemuStreamSummary;
  readonly QemuSource: new (
    onEvents: (events: readonly QemuSourceEvent[]) => void,
    listenPath: string,
    nonPageStreamPath: string,
    splitBlocks: SplitBlocks | null,
    rescan: RamRescan | undefined,
    multifd: MultifdOptions | undefined,
  ) => NativeQemuSource;
  readonly DeviceGate: new (
    onEvents: (events: readonly DeviceGateEvent[]) => void,
    listenPath: string,
    forwardSocketPath: string,
    rescan: RamRescan | undefined,
  ) => NativeDeviceStateGate;
  readonly QemuTarget: new (
    onEvents: (events: readonly QemuTargetEvent[]) => void,
    listenPath: string,
    qemuSocketPath: string,
    pid: number,
    ramPages: number,
    digestKey: Uint8Array | null,
    memoryBlocks: readonly string[],
  ) => NativeQemuFeeder;
  openProcessRam(pid: number, ranges: readonly AddressRange[]): NativeRegion;
}

const addon = untypedAddon as QemuAddon;

/** The counts from parsing a stream, and the stream's bytes after serialising it again. */
export interface QemuStreamSummary {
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
export function roundTripQemuStream(
  bytes: Uint8Array,
  pieceBytes: number,
  connection: 'main' | 'multifd',
): QemuStreamSummary {
  return addon.qemuRoundTrip(bytes, pieceBytes, connection === 'multifd');
}

/** Part of another process's memory, as a region that native code can read. */
export function openProcessRam(pid: number, ranges: readonly AddressRange[]): NativeRegion {
  return callNative(() => addon.openProcessRam(pid, ranges));
}

export interface QemuSourceEvent {
  /**
   * The event types:
   * - `pages`: the stream can be parsed, and its pages are waiting to be sent.
   * - `passThrough`: the stream is forwarded unchanged.
   * - `drained`: the answer to `drain`.
   * - `written`: the whole stream is written. Not every QEMU's stream produces this event.
   * - `failed`: the stream became unparsable after pages had already been taken.
   * - `rescanFailed`: a block of `rescan` could not be read.
   */
  readonly type: 'pages' | 'passThrough' | 'drained' | 'written' | 'failed' | 'rescanFailed';
  readonly message: string;
}

export interface NativeQemuSource {
  /**
   * The region to pass to `sendPages`, which then sends each page as QEMU writes it. Null before the
   * event `pages`.
   */
  pages(): NativeRegion | null;
  /** What QEMU has written to its multifd channels, and is not in that region yet. */
  channelBytes(): number;
  /** Stops reading until the destination has every page that was read, and then emits `drained`. */
  drain(): void;
  /** From now on, neither `drain` nor the end of a pass over the RAM stops the reading. */
  readToEnd(): void;
  /** Leaves the hot pages out of QEMU's current pass. `ram` is from `openProcessRam`. */
  deferHotPages(ram: NativeRegion): void;
  close(): void;
}

export interface QemuSourceOptions {
  /** The socket that QEMU will connect to. */
  readonly listenPath: string;
  /** The socket that takes the rest of QEMU's stream, to be sent to the destination as bytes. */
  readonly nonPageStreamPath: string;
  /** Null leaves all pages in the stream. */
  readonly splitBlocks: SplitBlocks | null;
  readonly rescan: RamRescan | undefined;
  /** Needs `splitBlocks`. A stream that cannot be parsed then fails, instead of passing through. */
  readonly multifd?: MultifdOptions | undefined;
}

interface MultifdOptions {
  readonly channelCount: number;
  /** QEMU's process. No other may connect. */
  readonly pid: number;
}

/** The RAM blocks whose pages are taken out of the stream. */
interface SplitBlocks {
  /** The pages of smaller RAM blocks stay in the stream. */
  readonly blockBytesMin: number;
  /** The blocks whose pages are numbered first, whatever their size. */
  readonly leadingRamBlocks: readonly string[];
}

export function openQemuSource(
  { listenPath, nonPageStreamPath, splitBlocks, rescan, multifd }: QemuSourceOptions,
  onEvent: (event: QemuSourceEvent) => void,
): NativeQemuSource {
  const onEvents = (events: readonly QemuSourceEvent[]): void => events.forEach(onEvent);
  return callNative(
    () =>
      new addon.QemuSource(onEvents, listenPath, nonPageStreamPath, splitBlocks, rescan, multifd),
  );
}

export interface QemuTargetEvent {
  /**
   * The event types:
   * - `passThrough`: the stream comes unchanged.
   * - `pages`: QEMU's RAM blocks are found, and can take the pages.
   * - `ramEnded`: `finish` is due once chunk `lastSequence` is written.
   * - `lost`: QEMU is gone before the end of the RAM.
   * - `unplaced`: pages could not be written into QEMU's memory.
   * - `failed`: the source's stream is malformed.
   */
  readonly type: 'passThrough' | 'pages' | 'ramEnded' | 'lost' | 'unplaced' | 'failed';
  readonly message: string;
}

export interface NativeQemuFeeder {
  /** The RAM blocks whose pages come separately, as one region. Null before the event `pages`. */
  ram(): { readonly region: NativeRegion; readonly ranges: readonly AddressRange[] } | null;
  /** See `removeIntactPages` of digests.ts. Valid after the event `pages`. */
  removeIntactPages(...args: ReadBackArguments): void;
  /** The sequence number of the last chunk of pages. Valid after the event `ramEnded`. */
  lastSequence(): number;
  /** Ends all writes to QEMU's memory, and gives QEMU the device state. */
  finish(): void;
  /** See {@link replaceTargetQemu}. */
  replace(qemuSocketPath: string, pid: number): boolean;
  /**
   * The page digests of the guest's memory, as an unchanged stream gave it to QEMU. A page that was never
   * written has a digest of all ones. Null before the last page, after `close`, and if the stream
   * could not be parsed or that memory was not found in it.
   */
  fed(): DigestTableHandle | null;
  close(): void;
}

export interface QemuTargetOptions {
  /** The socket on which the source's stream arrives. */
  readonly listenPath: string;
  /** The socket on which QEMU waits for its migration. */
  readonly qemuSocketPath: string;
  /** QEMU's process. Null if the source may not send pages separately. */
  readonly pid: number | null;
  /** The size of the guest's memory. */
  readonly ramPages: number;
  /** Its RAM blocks, in order. If there are none, it is the only block of that size. */
  readonly memoryBlocks: readonly string[];
  readonly digestKey: DigestKey;
}

/**
 * Switches `target` to a new QEMU. Returns false if the stream has begun, and throws if no QEMU
 * listens at `qemuSocketPath`.
 */
export function replaceTargetQemu(
  target: NativeQemuFeeder,
  qemuSocketPath: string,
  pid: number | null,
): boolean {
  return callNative(() => target.replace(qemuSocketPath, pid ?? 0));
}

/** Throws if no QEMU listens at `qemuSocketPath`. */
export function openQemuTarget(
  { listenPath, qemuSocketPath, pid, ramPages, memoryBlocks, digestKey }: QemuTargetOptions,
  onEvent: (event: QemuTargetEvent) => void,
): NativeQemuFeeder {
  const onEvents = (events: readonly QemuTargetEvent[]): void => events.forEach(onEvent);
  const key = digestKeyBytes(digestKey);
  return callNative(
    () =>
      new addon.QemuTarget(
        onEvents,
        listenPath,
        qemuSocketPath,
        pid ?? 0,
        ramPages,
        key,
        memoryBlocks,
      ),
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

export interface NativeDeviceStateGate {
  /** Forwards the device state. Call it only after the event `paused`. */
  open(): void;
  close(): void;
}

interface DeviceGateOptions {
  readonly listenPath: string;
  readonly forwardSocketPath: string;
  readonly rescan?: RamRescan | undefined;
}

/**
 * Listens at `listenPath` for the stream of a QEMU that has `x-ignore-shared` on, and forwards it
 * to `forwardSocketPath` in the form that a QEMU without that capability loads.
 */
export function openDeviceGate(
  { listenPath, forwardSocketPath, rescan }: DeviceGateOptions,
  onEvent: (event: DeviceGateEvent) => void,
): NativeDeviceStateGate {
  const onEvents = (events: readonly DeviceGateEvent[]): void => events.forEach(onEvent);
  return callNative(() => new addon.DeviceGate(onEvents, listenPath, forwardSocketPath, rescan));
}
