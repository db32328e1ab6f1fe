/** The simulated implementation of `PageOperations`. */

import { PAGE_HASH_BYTES } from '../../src/ports/memory.ts';
import type { PageOperations } from '../../src/ports/memory-process.ts';
import { attempt } from '../../src/util/steps.ts';
import type { GuestProcess } from './guest-process.ts';
import type { GuestWorld, HostGuests } from './host-guests.ts';
import { SimPageSet, type SimRegion } from './memory.ts';

const TURN_US = [1, 600] as const;

export function simPageHost(guests: HostGuests, process: () => GuestProcess): PageOperations {
  return {
    nowUs: () => guests.host.clock.nowUs(),
    later: (run) => guests.later(TURN_US, run),
    randomBytes: (count) => new Uint8Array(count),
    createPageSet: (pageCount) => new SimPageSet(pageCount),
    digestPages: (region, firstPage, pageCount, key) =>
      (region as SimRegion).memory.digests(firstPage, pageCount, key),
    scanDigests: (region, firstPage, pageCount, key, done) =>
      guests.later(TURN_US, () =>
        done(attempt(() => (region as SimRegion).memory.runs(firstPage, pageCount, key))),
      ),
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
