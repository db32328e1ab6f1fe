/** The headline's guests: each is taken from the cache, or booted and saved there. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { formatBytes } from '../../src/util/units.ts';
import { serialFilesIn, tickObserver } from '../migration/guest-observer.ts';
import type { VmRun } from '../migration/qemu-run.ts';
import {
  bootAndSave,
  serialDirectoryOf,
  withPrivateRam,
  withRamIn,
  writerVm,
} from '../migration/qemu-vm.ts';
import { FILL_PERCENT, type GuestName } from './cases.ts';
import { cachedGuest, ingredientsOf, sourceOf, versionOf } from './guest-cache.ts';
import { clientObserver } from './key-value/client-observer.ts';
import { keyValueVm, saveGuest } from './key-value/guest.ts';
import { realFiles } from './key-value/guest-content.ts';
import {
  type Layout,
  type ServerFiles,
  ServerWatch,
  savedServer,
  serverObserver,
  withFreshDisk,
} from './server.ts';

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
  return { shared: runOf(withRamIn(saved, ramDirectory)), private: runOf(withPrivateRam(saved)) };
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
  return { 'key-value': prepare };
}

export async function serverGuests(site: GuestSite, files: ServerFiles): Promise<Guests> {
  const { directory, onNote } = site;
  const saved = await savedServer(files, directory, () =>
    onNote('booting the Debian server (once)'),
  );
  const runOf = (layout: Layout) => async (name: string) => ({
    vm: await withFreshDisk(saved, layout, directory),
    createObserver: () =>
      serverObserver(new ServerWatch([], serialFilesIn(serialDirectoryOf(directory, name)))),
  });
  return { server: runOf('aligned'), 'shifted-server': runOf('shifted') };
}
