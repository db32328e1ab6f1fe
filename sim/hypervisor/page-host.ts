/** The simulated implementation of `PageOperations`. */

import { PAGE_HASH_BYTES } from '../../src/ports/memory.ts';
import type { PageOperations } from '../../src/ports/memory-process.ts';
import { expandDigests } from '../../src/protocols/migration/digest-runs.ts';
import { succeeded } from '../../src/util/errors.ts';
import { attempt } from '../../src/util/steps.ts';
import type { GuestProcess } from './guest-process.ts';
import type { GuestWorld, HostGuests } from './host-guests.ts';
import { SimPageSet, type SimRegion } from './memory.ts';

const TURN_US = [1, 600] as const;

export function simPageHost(guests: HostGuests, process: () => GuestProcess): PageOperations {
  return {
    nowUs: () => guests.host.clock.nowUs(),
    later: (run) => guests.later(TURN_US, run),
    after: (delayMs, run) => guests.later([delayMs * 1000, delayMs * 2000], run),
    randomBytes: (count) => new Uint8Array(count),
    createPageSet: (pageCount) => new SimPageSet(pageCount),
    digestPages: (region, firstPage, pageCount, key) =>
      (region as SimRegion).memory.digests(firstPage, pageCount, key),
    scanDigests: (region, firstPage, pageCount, key, done) =>
      guests.later(TURN_US, () =>
        done(
          attempt(() => {
            guests.world.beforeScan?.(process());
            (region as SimRegion).catchUp();
            return (region as SimRegion).memory.runs(firstPage, pageCount, key);
          }),
        ),
      ),
    removeIntactPages: (region, table, pages, key, done) =>
      guests.later(TURN_US, () => {
        const { memory } = region as SimRegion;
        const set = (pages as SimPageSet).pages;
        for (const page of set) {
          const recorded = expandDigests(table(page, 1));
          const isIntact = Buffer.compare(recorded, memory.digests(page, 1, key)) === 0;
          if (isIntact || recorded.every((byte) => byte === 0xff)) set.delete(page);
        }
        done(succeeded(undefined));
      }),
    hashPages: ({ firstPage }, pageCount) => guests.world.hashes(process(), firstPage, pageCount),
    removeEqualPages: ({ firstPage }, hashes, set) =>
      removeEqual(guests.world, process(), firstPage, hashes, set as SimPageSet),
  };
}

/**
 * Removes the pages whose hashes match from `set`, and reports each decision to the `Ledger`
 * checker.
 */
function removeEqual(
  world: GuestWorld,
  process: GuestProcess,
  firstPage: number,
  hashes: Uint8Array,
  set: SimPageSet,
): number {
  const before = set.size();
  for (let at = 0; at < hashes.length; at += PAGE_HASH_BYTES) {
    const page = firstPage + at / PAGE_HASH_BYTES;
    const own = process.memory.hashes(page, 1);
    if (own.some((byte, index) => byte !== hashes[at + index])) world.missing(process, page);
    else if (set.pages.delete(page)) world.held(process, page);
  }
  return before - set.size();
}
