/** Bindings for the page digests that verify a migration. */
import {
  type DigestKey,
  type DigestRun,
  type Digests,
  type DigestTable,
  PAGE_DIGEST_BYTES,
  type PageSet,
  type Region,
} from '../ports/memory.ts';
import { assert } from '../util/assert.ts';
import { callNative, callNativeAsync, type NativeCallback, untypedAddon } from './addon.ts';
import { digestKeyBytes } from './memory.ts';

/** A table of digests in native memory. It lives until the handle is garbage-collected. */
export type DigestTableHandle = { readonly brand: 'digest table' };

export interface NativeDigestRuns {
  /** For each run, the number of its pages and that of its digests. */
  readonly counts: Uint32Array;
  readonly digests: Uint8Array;
}

/** Memory that begins at `address` in another process. Reading it needs the right to trace that. */
export interface ProcessMemory {
  readonly pid: number;
  readonly address: bigint;
  /** The same memory, if this process has mapped it too. */
  readonly region?: Region;
  /** A page of zeros for which the process has no memory gets a digest of all ones. */
  readonly marksDiscarded?: boolean;
}

export type ScannedMemory = ProcessMemory | { readonly region: Region };

export type ReadBackArguments = [
  table: DigestTableHandle,
  pages: PageSet,
  key: Uint8Array | null,
  done: NativeCallback<void>,
];

export interface DigestAddon {
  scanDigests(
    memory: ScannedMemory,
    firstPage: number,
    pageCount: number,
    key: Uint8Array | null,
    done: NativeCallback<NativeDigestRuns>,
  ): void;
  readDigestTable(table: DigestTableHandle, firstPage: number, pageCount: number): NativeDigestRuns;
  removeIntactPages(...args: [...ReadBackArguments, region: Region]): void;
  probeProcessPage(pid: number, address: bigint): void;
}

const addon = untypedAddon as DigestAddon;

/**
 * Digests the pages' current content on other threads. The holes of a region's files count as zeros
 * and are not read. The region may be closed meanwhile.
 */
export async function scanDigests(
  memory: ScannedMemory,
  firstPage: number,
  pageCount: number,
  key: DigestKey,
): Promise<Digests> {
  return toDigestRuns(
    await callNativeAsync((done) =>
      addon.scanDigests(memory, firstPage, pageCount, digestKeyBytes(key), done),
    ),
  );
}

const handleByTable = new WeakMap<DigestTable, DigestTableHandle>();

export function digestTableOf(handle: DigestTableHandle): DigestTable {
  const table: DigestTable = (firstPage, pageCount) =>
    toDigestRuns(callNative(() => addon.readDigestTable(handle, firstPage, pageCount)));
  handleByTable.set(table, handle);
  return table;
}

/** As `PageOperations.removeIntactPages`. `memory` may also be the RAM of a destination QEMU. */
export function removeIntactPages(
  memory: Region | { removeIntactPages(...args: ReadBackArguments): void },
  table: DigestTable,
  pages: PageSet,
  key: DigestKey,
): Promise<void> {
  const handle = handleByTable.get(table);
  assert(handle !== undefined, 'the digests are those of a native receiver');
  return callNativeAsync((done) => {
    const args: ReadBackArguments = [handle, pages, digestKeyBytes(key), done];
    if ('removeIntactPages' in memory) memory.removeIntactPages(...args);
    else addon.removeIntactPages(...args, memory);
  });
}

/** Throws, with an `errno`, unless the page at `address` of process `pid` can be read. */
export function probeProcessPage(pid: number, address: bigint): void {
  callNative(() => addon.probeProcessPage(pid, address));
}

export function toDigestRuns({ counts, digests }: NativeDigestRuns): Digests {
  const runs: DigestRun[] = [];
  for (let at = 0, from = 0; at < counts.length; at += 2) {
    const end = from + (counts[at + 1] ?? 0) * PAGE_DIGEST_BYTES;
    runs.push({ pageCount: counts[at] ?? 0, bytes: digests.subarray(from, end) });
    from = end;
  }
  return runs;
}
