/** QEMU's migration stream: which pages, never what is in them. */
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
  readonly QemuTarget: new (
    onEvents: (events: readonly QemuTargetEvent[]) => void,
    staging: Region,
    listenPath: string,
    qemuPath: string,
    digestKey: Uint8Array | null,
    ramPages: number,
  ) => NativeQemuTarget;
}

/** The counts from reading a stream, and the stream's bytes as written again. */
export interface QemuStreamAccount {
  readonly bytes: Uint8Array;
  readonly pages: number;
  readonly zeroPages: number;
  readonly deltas: number;
  /** Passed on unread, for this reason. */
  readonly opaqueBytes: number;
  readonly opaqueReason: string;
  readonly ramEnded: boolean;
  /** Bytes by name. */
  readonly blocks: Readonly<Record<string, number>>;
}

/** For tests: reads a connection in pieces of so many bytes and writes it again. */
export function qemuRoundTrip(
  bytes: Uint8Array,
  pieceBytes: number,
  connection: 'main' | 'multifd',
): QemuStreamAccount {
  return addon.qemuRoundTrip(bytes, pieceBytes, connection === 'multifd');
}

export interface QemuSourceEvent {
  /**
   * `pages`: the stream is understood, and its pages come out of it; `passThrough`: it is carried as
   * it is; `dirty`: there are pages to take; `ramEnded`: no more of them will come; `written`: nor anything
   * else, which is not told of every QEMU; `failed`: it broke its format when pages had been taken already.
   */
  readonly type: 'pages' | 'passThrough' | 'dirty' | 'ramEnded' | 'written' | 'failed';
  readonly message: string;
}

export interface NativeQemuSource {
  /** Moves what has to be sent into the set; returns how many pages those are. */
  takeDirty(pages: PageSet): number;
  /** While nobody reads, QEMU stands still in its writing; its guest does not. */
  setReading(reading: boolean): void;
  /** Tells the other side that a round of pages ended. */
  endRound(): void;
  /**
   * The last page was taken, so the devices may follow. The destination holds them back until the pages have landed up
   * to chunk `lastSequence`; 0 says that all have landed already.
   */
  release(lastSequence: number): void;
  counters(): QemuSourceCounters | null;
  close(): void;
}

export interface QemuSourceCounters {
  /** Records of QEMU's, with bytes and of zeros. */
  readonly pages: number;
  readonly zeroPages: number;
  /** The zero pages that never held data. These pages are not sent. */
  readonly stillZeroPages: number;
  readonly dirtyPages: number;
  /** The number of pages in the shadow. */
  readonly shadowPages: number;
}

export interface QemuSourceOptions {
  readonly shadow: Region;
  /** The socket that QEMU will connect to. */
  readonly listenPath: string;
  /** The socket on which a carried byte stream listens. */
  readonly controlPath: string;
  /** With so many bytes of pages to take, nothing more is read. */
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
   * `round`: a round of pages ended at the source; `fed`: QEMU took what was given; `ramEnded`: the last
   * feeding is due once `lastSequence` has landed; `lost`: QEMU is gone, and another may be given;
   * `replaced`: that one has got nothing yet; `failed`: the source's stream makes no sense.
   */
  readonly type:
    | 'pages'
    | 'passThrough'
    | 'round'
    | 'fed'
    | 'ramEnded'
    | 'lost'
    | 'replaced'
    | 'failed';
  readonly message: string;
}

export interface NativeQemuTarget {
  /** Gives QEMU pages as they are in staging, and others as zeros; `last` sends the devices behind them. */
  feed(pages: PageSet, zeros: PageSet, last: boolean): void;
  /** Another QEMU waits there; see {@link giveQemu}. */
  replace(qemuPath: string): void;
  counters(): QemuTargetCounters | null;
  /**
   * Digests of the RAM block of `ramPages` pages, as QEMU got them; all ones for a page that it did not get. Null
   * before the last page, after `close`, and when the stream was not understood or has no single such block.
   */
  fed(ramPages: number): Uint8Array | null;
  close(): void;
}

export interface QemuTargetCounters {
  /** That the guest has; 0 until it is known. */
  readonly pages: number;
  readonly fedPages: number;
  readonly fedZeroPages: number;
  readonly queuedPages: number;
  readonly queuedZeroPages: number;
  readonly busyUs: number;
  /** The last chunk of pages, known from `ramEnded` on. */
  readonly lastSequence: number;
}

export interface QemuTargetOptions {
  readonly staging: Region;
  /** The socket that a carried byte stream will connect to. */
  readonly listenPath: string;
  /** The socket on which QEMU waits for its migration. */
  readonly qemuPath: string;
  readonly digestKey: DigestKey;
  /** The size of the RAM block to digest in a stream that passes through whole. Absent: none. */
  readonly ramPages?: number;
}

/** Throws when nobody waits there. */
export function giveQemu(target: NativeQemuTarget, qemuPath: string): void {
  coded(() => target.replace(qemuPath));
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
