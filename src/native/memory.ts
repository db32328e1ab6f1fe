/** Bindings for guest memory: mapped regions, sets of page numbers, and dirty page tracking. */
import type {
  DigestKey,
  DirtyScan,
  DirtyTracker,
  DirtyTrackingBackend,
  HolePolicy,
  KernelTrackingBackend,
  PageSet,
  Region,
  TrackedSlice,
} from '../ports/memory.ts';
import { completeFromPromise } from '../util/promised.ts';
import { callNative, callNativeAsync, type NativeCallback, untypedAddon } from './addon.ts';

/** A memfd that is mapped shared, so any process that gets `fd` sees the same memory. */
export interface NativeRegion extends Region {
  readonly fd: number;
  /**
   * One of the region's files was truncated or its file system is full, so the region now reads as
   * zeros.
   */
  readonly isLost: boolean;
  /** Its files are all holes. */
  readonly isEmpty: boolean;
}

export interface NativePageSet extends PageSet {
  add(page: number): void;
  has(page: number): boolean;
}

/**
 * For tests: each page routine, with `usesScalarCode` selecting its non-SIMD implementation. A page
 * is 4096 bytes.
 */
export interface PageKernels {
  readonly name: string;
  crc32c(crc: number, bytes: Uint8Array, usesScalarCode: boolean): number;
  /**
   * Returns a keyed digest of the page. Without `key`, a random key generated for this process is
   * used.
   */
  digestPage(page: Uint8Array, usesScalarCode: boolean, key?: Uint8Array | null): bigint;
  /** The CRC32C of each half of the page, combined into one 64-bit value. */
  crcOfPage(page: Uint8Array, usesScalarCode: boolean): bigint;
  copyPage(target: Uint8Array, source: Uint8Array, usesScalarCode: boolean): bigint;
  isZeroPage(page: Uint8Array, usesScalarCode: boolean): boolean;
  appendPage(crc: number, pageCrc: bigint): number;
}

interface NativeTracker {
  readonly backend: DirtyTrackingBackend;
  scan(into: PageSet, isPaused: boolean, done: NativeCallback<DirtyScan>): void;
  trackNextSlice(into: PageSet, skipsHoles: boolean, done: NativeCallback<TrackedSlice>): void;
  stop(): void;
  close(): void;
}

export interface MemoryAddon {
  readonly PageSet: new (pageCount: number) => NativePageSet;
  readonly DirtyTracker: new (
    backend: string,
    pid: number,
    where: bigint | BigUint64Array,
    region?: Region,
  ) => NativeTracker;
  createRegion(name: string, sizeBytes: number, hugePageBytes: number): NativeRegion;
  createTransparentRegion(name: string, sizeBytes: number): NativeRegion;
  mapRegion(fd: number, sizeBytes: number, offsetBytes: number): NativeRegion;
  joinRegions(fdsAndSizes: readonly number[], tracksPerHugePage: boolean): NativeRegion;
  digestPages(
    region: Region,
    firstPage: number,
    pageCount: number,
    key: Uint8Array | null,
    skipsHoles: boolean,
  ): Uint8Array;
  hashPages(region: Region, firstPage: number, pageCount: number, key: Uint8Array): Uint8Array;
  removeEqualPages(
    region: Region,
    firstPage: number,
    hashes: Uint8Array,
    key: Uint8Array,
    set: PageSet,
  ): number;
  fillRegion(region: Region, seed: number, zeroPageStride: number): void;
  probeWriteTracking(backend: string): void;
  readonly kernels: PageKernels;
}

const addon = untypedAddon as MemoryAddon;

export interface CreateRegionOptions {
  readonly name: string;
  readonly sizeBytes: number;
  /** The page size of a huge page pool. Too few free pages give ENOMEM. Default: 4 KiB pages. */
  readonly hugePageBytes?: number;
}

export interface MapRegionOptions {
  readonly fd: number;
  readonly sizeBytes: number;
  readonly offsetBytes: number;
}

export function createRegion(options: CreateRegionOptions): NativeRegion {
  const { name, sizeBytes, hugePageBytes = 0 } = options;
  return callNative(() => addon.createRegion(name, sizeBytes, hugePageBytes));
}

/**
 * Creates a region in transparent huge pages, on a tmpfs that has no mount point and is freed with
 * the file. Throws if this process may not mount one.
 */
export function createThpRegion(options: Omit<CreateRegionOptions, 'hugePageBytes'>): NativeRegion {
  return callNative(() => addon.createTransparentRegion(options.name, options.sizeBytes));
}

/** Maps part of a file as a region. `fd` is duplicated, so the caller still closes its own. */
export function mapRegion(options: MapRegionOptions): NativeRegion {
  return callNative(() => addon.mapRegion(options.fd, options.sizeBytes, options.offsetBytes));
}

/**
 * Maps whole files back to back as one region, which has no `fd` of its own. `tracksPerHugePage`
 * says that writes are tracked per huge page. A sender then skips each small page that is unchanged
 * since it last sent it.
 */
export function joinRegions(
  parts: readonly { readonly fd: number; readonly sizeBytes: number }[],
  { tracksPerHugePage = false }: { readonly tracksPerHugePage?: boolean } = {},
): NativeRegion {
  const fdsAndSizes = parts.flatMap(({ fd, sizeBytes }) => [fd, sizeBytes]);
  return callNative(() => addon.joinRegions(fdsAndSizes, tracksPerHugePage));
}

export function createPageSet(pageCount: number): NativePageSet {
  return callNative(() => new addon.PageSet(pageCount));
}

export interface DirtyTrackerOptions {
  /**
   * `auto` uses the kernel's dirty tracking if this machine has it, and otherwise finds changes by
   * rehashing pages.
   */
  readonly backend: 'auto' | DirtyTrackingBackend;
  /** The process whose writes are tracked, and the address at which it has mapped the region. */
  readonly pid: number;
  readonly address: bigint;
  readonly region: Region;
}

export function createDirtyTracker(options: DirtyTrackerOptions): DirtyTracker {
  const { backend, pid, address, region } = options;
  return toDirtyTracker(callNative(() => new addon.DirtyTracker(backend, pid, address, region)));
}

export interface ExternalTrackingOptions {
  readonly pid: number;
  /**
   * The address ranges at which process `pid` maps the guest's memory, in the order of the agent's
   * own mapping.
   */
  readonly ranges: readonly {
    readonly address: bigint;
    readonly sizeBytes: number;
    /**
     * The descriptor of the mapped file; the tracker keeps a duplicate. Without it, holes punched
     * in the file go unnoticed.
     */
    readonly fd?: number;
  }[];
  /**
   * The process is a KVM hypervisor, so tracking must avoid disturbing the guest's page tables that
   * KVM maintains.
   */
  readonly usesKvm: boolean;
}

/**
 * Starts kernel dirty tracking of a process that does not cooperate. The process is stopped for
 * less than a millisecond.
 */
export function trackExternalProcess({
  pid,
  ranges,
  usesKvm,
}: ExternalTrackingOptions): DirtyTracker {
  const where = BigUint64Array.from(
    ranges.flatMap(({ address, sizeBytes, fd = -1 }) => [address, BigInt(sizeBytes), BigInt(fd)]),
  );
  const backend = usesKvm ? 'outside-kvm' : 'outside';
  const tracker = callNative(() => new addon.DirtyTracker(backend, pid, where));
  return {
    ...toDirtyTracker(tracker),
    trackNextSlice: (into, holePolicy, done) =>
      completeFromPromise(
        () =>
          callNativeAsync<TrackedSlice>((answer) =>
            tracker.trackNextSlice(into, holePolicy === 'skip', answer),
          ),
        done,
      ),
    stop: () => tracker.stop(),
  };
}

function toDirtyTracker(tracker: NativeTracker): DirtyTracker {
  return {
    backend: tracker.backend,
    scan: (into, vm, done) =>
      completeFromPromise(
        () => callNativeAsync<DirtyScan>((answer) => tracker.scan(into, vm === 'paused', answer)),
        done,
      ),
    close: () => tracker.close(),
  };
}

/**
 * Tests a tracking backend on a few pages of this process. Throws if the kernel refuses a step
 * (with the step's name and errno), or if the scan misses a write.
 */
export function probeWriteTracking(backend: KernelTrackingBackend | 'outside'): void {
  callNative(() => addon.probeWriteTracking(backend));
}

let cachedBestBackend: DirtyTrackingBackend | null = null;

/** The backend that `auto` picks on this machine, probed once. */
export function bestTrackingBackend(): DirtyTrackingBackend {
  cachedBestBackend ??= (['pagemap-scan', 'soft-dirty'] as const).find(isBackendUsable) ?? 'rehash';
  return cachedBestBackend;
}

function isBackendUsable(backend: KernelTrackingBackend): boolean {
  try {
    probeWriteTracking(backend);
    return true;
  } catch {
    return false;
  }
}

/** Converts a digest key from hex to the bytes that the addon takes. Null selects a public key. */
export function digestKeyBytes(key?: DigestKey): Uint8Array | null {
  return key === undefined ? null : Buffer.from(key, 'hex');
}

/** Returns a little-endian digest of `PAGE_DIGEST_BYTES` for each page's current content. */
export function digestPages(
  region: Region,
  firstPage: number,
  pageCount: number,
  key?: DigestKey,
  holePolicy: HolePolicy = 'read',
): Uint8Array {
  return callNative(() =>
    addon.digestPages(region, firstPage, pageCount, digestKeyBytes(key), holePolicy === 'skip'),
  );
}

export interface PageHashOptions {
  readonly region: Region;
  readonly firstPage: number;
  /**
   * A random key of `PAGE_HASH_KEY_BYTES` bytes, which both hosts use for one comparison of their
   * pages.
   */
  readonly key: Uint8Array;
}

/**
 * Returns a hash of `PAGE_HASH_BYTES` bytes for each page. Two hosts compare these hashes to find
 * equal pages.
 */
export function hashPages(options: PageHashOptions, pageCount: number): Uint8Array {
  const { region, firstPage, key } = options;
  return callNative(() => addon.hashPages(region, firstPage, pageCount, key));
}

/** Removes from `set` the pages that match these hashes, and returns how many they are. */
export function removeEqualPages(
  options: PageHashOptions,
  hashes: Uint8Array,
  set: PageSet,
): number {
  const { region, firstPage, key } = options;
  return callNative(() => addon.removeEqualPages(region, firstPage, hashes, key, set));
}

/**
 * For tests: fills the region with distinct random pages. Every `zeroPageStride`-th page is zero; 0
 * means none.
 */
export function fillRegionWithTestPages(
  region: Region,
  seed: number,
  zeroPageStride: number,
): void {
  callNative(() => addon.fillRegion(region, seed, zeroPageStride));
}

export const pageKernels: PageKernels = addon.kernels;
