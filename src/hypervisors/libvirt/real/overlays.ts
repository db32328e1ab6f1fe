/**
 * Finds an external snapshot that the log does not know, because it was taken while the agent was
 * down. Its overlay has the VM's last writes. libvirt puts an overlay beside its disk by default.
 */

import { dirname, resolve } from 'node:path';
import type { DomainOverlay } from '../../../ports/domains.ts';
import { outdatedDomainFilesError } from '../../../protocols/vms/domains/boot.ts';
import { nullIfAbsentOrDenied } from '../../storage/failed-reads.ts';
import { storage } from '../../storage/storage.ts';
import { type BackingFileByOverlay, listOverlays } from '../../vmm/disks/images/overlay-search.ts';
import { findNewerOverlay, type OverlayPlaces } from '../../vmm/disks/images/overlays.ts';
import type { OverlaySearch } from '../local-libvirt.ts';

/** QEMU flushes a disk once more after libvirt has created the overlay. */
const OVERLAY_MTIME_SLACK_MS = 60_000;
/** Bounds a definition in the log. The newest are kept. */
const OVERLAYS_MAX = 64;
/** A directory's time does not change when a header in it is written. */
const LISTING_CACHE_TTL_MS = 60_000;
/** An image that was just created may have no header yet. */
const SETTLING_TIME_MS = 3_000;

interface Listing {
  readonly names: ReadonlySet<string>;
  readonly images: BackingFileByOverlay;
  /** The directory's time; null if it had only just changed. */
  readonly settledModifiedMs: number | null;
  /** When the listing was first found to be in doubt. */
  doubtedAtMs?: number;
}

export async function refuseUnknownOverlays(
  vm: string,
  disks: readonly string[],
  places: OverlayPlaces,
  unusedOverlays: readonly DomainOverlay[] = [],
): Promise<void> {
  for (const disk of disks) {
    const refuse = (file: string): never => {
      const what = `${file} is a snapshot on top of ${disk}, and may have the last writes of "${vm}"`;
      throw outdatedDomainFilesError(vm, what);
    };
    const beside = await findOverlaysOf(disk, listOverlays);
    for (const { file, modifiedMs } of beside) {
      // A backup tool may use one name every night, so the name alone proves nothing.
      if (unusedOverlays.some((known) => known.file === file && known.modifiedMs === modifiedMs))
        continue;
      refuse(file);
    }
    // `unusedOverlays` covers only the disk's own directory, so elsewhere only later writes count.
    const overlayElsewhere = await findNewerOverlay(
      disk,
      places,
      beside.map(({ file }) => file),
    );
    if (overlayElsewhere !== null) refuse(overlayElsewhere);
  }
}

/** Runs one search at a time, so that storage that hangs blocks only one of Node's threads. */
export class RealOverlaySearch implements OverlaySearch {
  readonly #overlaysByVm = new Map<string, readonly DomainOverlay[]>();
  readonly #pendingSearches = new Map<string, readonly string[]>();
  readonly #listingsByDirectory = new Map<string, Listing>();
  #listingsClearedAtMs = 0;
  #isSearching = false;

  lastFoundOverlays(name: string): readonly DomainOverlay[] | undefined {
    return this.#overlaysByVm.get(name);
  }

  search(name: string, disks: readonly string[]): void {
    this.#pendingSearches.set(name, disks);
    if (!this.#isSearching) void this.#searchAll();
  }

  async #searchAll(): Promise<void> {
    this.#isSearching = true;
    for (const [name, disks] of this.#pendingSearches) {
      this.#pendingSearches.delete(name);
      const found = disks.length > 0 && (await this.#findOverlaysOfDisks(disks).catch(() => null));
      if (found) this.#overlaysByVm.set(name, found);
      else this.#overlaysByVm.delete(name);
    }
    this.#isSearching = false;
  }

  async #findOverlaysOfDisks(disks: readonly string[]): Promise<readonly DomainOverlay[]> {
    const found: DomainOverlay[] = [];
    for (const disk of disks)
      found.push(...(await findOverlaysOf(disk, (path) => this.#listOverlaysCached(path))));
    return found.sort((a, b) => b.modifiedMs - a.modifiedMs).slice(0, OVERLAYS_MAX);
  }

  async #listOverlaysCached(directory: string): Promise<BackingFileByOverlay> {
    if (performance.now() - this.#listingsClearedAtMs > LISTING_CACHE_TTL_MS) {
      this.#listingsByDirectory.clear();
      this.#listingsClearedAtMs = performance.now();
    }
    const { mtimeMs: modifiedMs } = await storage.stat(directory);
    const known = this.#listingsByDirectory.get(directory);
    if (known?.settledModifiedMs === modifiedMs) return known.images;
    const names = await storage.readdir(directory);
    // Every migration touches the directory of its disks, and reading all headers there for each
    // domain would slow a drain. Only a new name is worth that at once.
    if (known !== undefined && names.every((name) => known.names.has(name))) {
      known.doubtedAtMs ??= performance.now();
      if (performance.now() - known.doubtedAtMs < SETTLING_TIME_MS) return known.images;
    }
    const isSettled = Math.abs(Date.now() - modifiedMs) > SETTLING_TIME_MS;
    const images = await listOverlays(directory);
    const settledModifiedMs = isSettled ? modifiedMs : null;
    this.#listingsByDirectory.set(directory, { names: new Set(names), images, settledModifiedMs });
    return images;
  }
}

/** Leaves out the overlays that are clearly older than the disk's last write. */
async function findOverlaysOf(
  disk: string,
  list: typeof listOverlays,
): Promise<readonly DomainOverlay[]> {
  const overlays: DomainOverlay[] = [];
  const diskStats = await storage.stat(disk).catch(nullIfAbsentOrDenied);
  if (!diskStats?.isFile()) return overlays;
  for (const [file, backing] of await list(dirname(disk))) {
    if (backing !== resolve(disk)) continue;
    const overlayStats = await storage.stat(file).catch(nullIfAbsentOrDenied);
    if (overlayStats && overlayStats.mtimeMs >= diskStats.mtimeMs - OVERLAY_MTIME_SLACK_MS)
      overlays.push({ file, modifiedMs: overlayStats.mtimeMs });
  }
  return overlays;
}
