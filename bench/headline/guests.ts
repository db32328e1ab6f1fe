/** The headline's guests: each is taken from the cache, or booted and saved there. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { formatBytes } from '../../src/util/units.ts';
import { tickObserver } from '../migration/guest-observer.ts';
import type { VmRun } from '../migration/qemu-run.ts';
import {
  bootAndSave,
  serialDirectoryOf,
  serialPath,
  withPrivateRam,
  withRamIn,
  writerVm,
} from '../migration/qemu-vm.ts';
import { FILL_PERCENT, type GuestName } from './cases.ts';
import { dropFromPageCache, withFreshDisk } from './debian-disks.ts';
import { DEBIAN_GUESTS, type DebianGuestName } from './debian-guests.ts';
import { type DebianFiles, debianObserver, savedDebian } from './debian-vm.ts';
import { cachedGuest, ingredientsOf, sourceOf, versionOf } from './guest-cache.ts';
import { clientObserver } from './key-value/client-observer.ts';
import { keyValueVm, saveGuest } from './key-value/guest.ts';
import { realFiles } from './key-value/guest-content.ts';

/** Prepares the run of that name, for each kind of guest. */
export type Guests = Partial<
  Record<GuestName, (name: string) => Promise<Pick<VmRun, 'vm' | 'createObserver'>>>
>;

export interface GuestSite {
  readonly directory: string;
  /** Where shared RAM gets huge pages. */
  readonly ramDirectory: string;
  readonly onNote: (text: string) => void;
}

const KEY_VALUE_LOAD = { name: 'key-value', seed: 1, operationsPerSec: 200, writeShare: 0.25 };

export async function writerGuests(
  { directory, ramDirectory, onNote }: GuestSite,
  memoryBytes: number,
  dirtyBytesPerSec: number,
): Promise<Guests> {
  const machine = await writerVm({ memoryBytes, dirtyBytesPerSec, fillPercent: FILL_PERCENT });
  const vmIn = (directory: string) => ({ ...machine, statePath: join(directory, 'state') });
  const saved = vmIn(
    await cachedGuest(`writer-${memoryBytes}`, ingredientsOf(machine), async (draft) => {
      onNote(`booting and filling the guest of ${formatBytes(memoryBytes)} (once)`);
      await bootAndSave(withPrivateRam(vmIn(draft)), directory);
    }),
  );
  const runOf = (vm: typeof saved) => async (name: string) => ({
    vm,
    createObserver: () => tickObserver(serialDirectoryOf(directory, name)),
  });
  return {
    'shared RAM': runOf(withRamIn(saved, ramDirectory)),
    'private RAM': runOf(withPrivateRam(saved)),
  };
}

export async function keyValueGuests(
  { directory, ramDirectory, onNote }: GuestSite,
  memoryBytes: number,
  enterClient: readonly string[],
): Promise<Guests> {
  const plan = { ...KEY_VALUE_LOAD, directory, memoryBytes, enterClient };
  // The client derives the values that it expects from this machine's files.
  const ingredients = [
    ingredientsOf(await keyValueVm(plan)),
    KEY_VALUE_LOAD,
    realFiles(1).map(versionOf),
    ['guest', 'guest-load', 'guest-content'].map((name) =>
      sourceOf(new URL(`./key-value/${name}.js`, import.meta.url)),
    ),
  ];
  const stateDirectory = await cachedGuest(
    `key-value-${memoryBytes}`,
    ingredients,
    async (draft) => {
      onNote('booting and filling the key-value guest (once)');
      await saveGuest({ ...plan, stateDirectory: draft });
    },
  );
  const saved = await keyValueVm({ ...plan, stateDirectory });
  const vm = withRamIn(saved, ramDirectory);
  const prepare = async () => {
    // The client would look for the guest where the last run left it, for half a minute.
    const [enter = '', ...args] = [...enterClient, 'ip', 'neighbour', 'flush', 'all'];
    execFileSync(enter, args);
    return { vm, createObserver: () => clientObserver(saved, enterClient) };
  };
  return { 'key-value guest': prepare };
}

export async function debianGuests(
  { directory, onNote }: GuestSite,
  wanted: Partial<Record<DebianGuestName, DebianFiles>>,
): Promise<Guests> {
  const guests: Guests = {};
  for (const [guestName, files] of Object.entries(wanted) as [DebianGuestName, DebianFiles][]) {
    const guest = DEBIAN_GUESTS[guestName];
    const saved = await savedDebian(guest.role, files, directory, () =>
      onNote(`booting and filling the ${guest.role.name} guest (once)`),
    );
    guests[guestName] = async (name) => {
      // An earlier run may have left an overlay's base there.
      await dropFromPageCache(files.disk);
      return {
        vm: await withFreshDisk(saved.vm, guest.layout, saved.directory, directory),
        createObserver: () => debianObserver(guest, serialPath(directory, name)),
      };
    };
  }
  return guests;
}
