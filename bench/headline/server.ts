/** The Debian server with PostgreSQL (`scripts/guests/server.mjs`): its VM, its disk and its observer. */
import { execFile } from 'node:child_process';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { promisify } from 'node:util';
import { fetchDemoQemu, runScript } from '../../src/lab/linux-guest.ts';
import { TickWatch } from '../../src/lab/tick-watch.ts';
import { assert } from '../../src/util/assert.ts';
import type { GuestObserver } from '../migration/guest-observer.ts';
import {
  killVm,
  launchVm,
  type SavedVm,
  saveVm,
  serialDirectoryOf,
  withOneSerialFile,
} from '../migration/qemu-vm.ts';
import { until } from '../until.ts';
import { SERVER_BYTES } from './cases.ts';
import { cachedGuest, ingredientsOf } from './guest-cache.ts';

export interface ServerFiles {
  readonly kernel: string;
  readonly initrd: string;
  readonly disk: string;
}

export interface SavedServer {
  /** Without its disk. */
  readonly vm: SavedVm;
  readonly directory: string;
}

/**
 * The same disk in two images. One holds it a sector further on, like an image whose partition is not
 * aligned. dwcp reads and indexes that one just the same, but finds no page of memory in it.
 */
const OFFSET_BYTES = { aligned: 0, shifted: 512 } as const;
export type Layout = keyof typeof OFFSET_BYTES;

export const SERVER_COMMAND_LINE =
  'root=/dev/vda rw console=ttyS0 quiet loglevel=1 systemd.show_status=0 no_timer_check';
const BOOTED_WITHIN_MS = 900_000;
/** Five seconds of load before the VM is saved, and half a second after it is restored or migrated. */
const TRANSACTIONS = { beforeSave: 100, asProof: 10 };
/** A restored guest runs slowly at first, because TCG must translate its code again. */
const SETTLE_MS = 500;

const DROP_TRIES_MAX = 10;
const DROP_RETRY_MS = 100;

const run = promisify(execFile);

export async function serverFiles(): Promise<ServerFiles> {
  return JSON.parse(await runScript('guests/server.mjs')) as ServerFiles;
}

export async function savedServer(
  files: ServerFiles,
  directoryPath: string,
  onBoot: () => void,
): Promise<SavedServer> {
  const args = withOneSerialFile([
    ...['-machine', 'q35', '-accel', 'tcg,thread=multi', '-cpu', 'max', '-smp', '1'],
    ...['-m', `${SERVER_BYTES}B`, '-nodefaults', '-display', 'none', '-no-reboot'],
    ...['-serial', 'file:@RUN@/serial', '-kernel', files.kernel, '-initrd', files.initrd],
    ...['-append', SERVER_COMMAND_LINE],
  ]);
  const machine = { qemu: await fetchDemoQemu(), args, memoryBytes: SERVER_BYTES };
  const vmIn = (directory: string): SavedVm => ({
    ...machine,
    statePath: join(directory, 'state'),
  });
  const directory = await cachedGuest('server', ingredientsOf(machine), async (draft) => {
    onBoot();
    const [aligned, shifted] = [join(draft, 'aligned'), join(draft, 'shifted')];
    await copyToStorage(files.disk, aligned);
    await bootAndSave(withDisk(vmIn(draft), aligned, 'aligned'), directoryPath);
    const shift = [`seek=${OFFSET_BYTES.shifted}`, 'oflag=seek_bytes', 'conv=sparse,fsync'];
    await run('dd', [`if=${aligned}`, `of=${shifted}`, 'bs=64K', ...shift]);
    // Direct I/O needs whole pages.
    await run('truncate', ['--size', '%4096', shifted]);
  });
  return { vm: vmIn(directory), directory };
}

/** The VM with a new copy of its disk as it was saved, which replaces the last run's. */
export async function withFreshDisk(
  { vm, directory }: SavedServer,
  layout: Layout,
  directoryPath: string,
): Promise<SavedVm> {
  const path = join(directoryPath, 'server.raw');
  rmSync(path, { force: true });
  await copyToStorage(join(directory, layout), path);
  return withDisk(vm, path, layout);
}

/** Leaves nothing of the copy in the page cache, so that whoever reads it waits for the storage. */
export async function copyToStorage(from: string, to: string): Promise<void> {
  await run('cp', ['--sparse=always', '--reflink=never', from, to]);
  await run('sync', [to]);
  // The kernel keeps a page that something else holds at that moment, so one try may not be enough.
  for (let tries = 1; (await dropFromPageCache(to)) !== 0; tries += 1) {
    assert(tries < DROP_TRIES_MAX, `${to} leaves the page cache. Is TMPDIR on a disk?`);
    await delay(DROP_RETRY_MS);
  }
}

/** Resolves with the number of pages that are still cached. */
async function dropFromPageCache(path: string): Promise<number> {
  await run('dd', [`if=${path}`, 'iflag=nocache', 'count=0']);
  const { stdout } = await run('fincore', ['--noheadings', '--output', 'PAGES', path]);
  return Number(stdout);
}

/** QEMU's manual asks for `cache=none` on shared storage. */
function withDisk(vm: SavedVm, path: string, layout: Layout): SavedVm {
  const offset = layout === 'aligned' ? '' : `,offset=${OFFSET_BYTES[layout]}`;
  const drive = `file=${path},format=raw,if=virtio,cache=none${offset}`;
  return { ...vm, args: [...vm.args, '-drive', drive], sharedDisks: [path] };
}

async function bootAndSave(vm: SavedVm, directory: string): Promise<void> {
  const watch = new ServerWatch([serialDirectoryOf(directory, 'boot-server')]);
  const { running, qmp } = await launchVm(vm, directory, 'boot-server', []);
  try {
    await watch.boots();
    await saveVm(qmp, vm.statePath);
  } finally {
    watch.close();
    qmp.close();
    await killVm(running);
  }
}

export class ServerWatch extends TickWatch {
  #transactions = 0;

  async boots(): Promise<void> {
    await this.serves(TRANSACTIONS.beforeSave, BOOTED_WITHIN_MS);
    assert(this.fault === null, `the server works: ${this.fault}`);
  }

  /** Resolves after that many more transactions, or at a fault. */
  async serves(count: number, withinMs = 120_000): Promise<void> {
    this.report();
    const wanted = this.#transactions + count;
    const isOver = (): boolean => this.#transactions >= wanted || this.fault !== null;
    await until(isOver, 'the database serves', { withinMs });
  }

  protected override onOtherLine(line: string): void {
    if (line === 'served') this.#transactions += 1;
  }
}

/** The guest's ticks give the downtime, and its transactions show that database and disk still work. */
export function serverObserver(watch: ServerWatch): GuestObserver {
  return {
    before: async () => {
      await watch.serves(TRANSACTIONS.asProof);
      await delay(SETTLE_MS);
      watch.reset();
    },
    after: async () => {
      await watch.serves(TRANSACTIONS.asProof);
      return { downtimeMs: watch.report().longestGapMs, fault: watch.fault };
    },
    close: () => watch.close(),
  };
}
