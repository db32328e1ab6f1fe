/**
 * A VM of any size that boots at once: firmware that counts on its serial port, and uses only its
 * first MiB. Random data is written into the rest of its RAM, and into its disk, from outside.
 */
import { createCipheriv, randomBytes } from 'node:crypto';
import { closeSync, fsyncSync, ftruncateSync, openSync, rmSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { anonymousRamAddress } from '../../src/hypervisors/vmm/digests/ram-digests.ts';
import { sharedFiles } from '../../src/hypervisors/vmm/memory.ts';
import { runScript } from '../../src/lab/linux-guest.ts';
import type { MemoryPath } from '../../src/ports/hypervisor.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { assert } from '../../src/util/assert.ts';
import { tickObserver } from '../migration/guest-observer.ts';
import {
  migrateWithAgents,
  migrateWithQemu,
  type VmMigration,
  type VmRun,
} from '../migration/qemu-run.ts';
import { findQemu, serialPath, withOneSerialFile } from '../migration/qemu-vm.ts';
import { withWarmMemory } from '../migration/warm-memory.ts';
import { type AgentLoad, Hosts } from './hosts.ts';

export interface SizeLab {
  readonly qemu: QemuBinary;
  readonly directory: string;
  readonly runs: number;
  readonly onProgress: (line: string) => void;
}

export interface Extent {
  readonly sizeBytes: number;
  readonly usedBytes: number;
}

export interface SparseVm {
  readonly ram: Extent;
  readonly disk?: Extent;
}

export type StrainedMigration = VmMigration & { readonly strain: AgentLoad };

export const MIB: number = 2 ** 20;
export const GIB: number = 2 ** 30;
/** The data lies in pieces of one huge page, spread evenly. */
const PIECE_BYTES = 2 * MIB;
let runCount = 0;

/** Each migration gets new agents, so that their memory is its own. */
export function migrateByAgents(
  lab: SizeLab,
  vm: SparseVm,
  dataPath: MemoryPath['dataPath'],
): Promise<StrainedMigration> {
  return Hosts.run(lab.qemu, async (hosts) => {
    const image = join(hosts.cluster.directory, 'disk.raw');
    if (vm.disk !== undefined) createDisk(image, vm.disk);
    const disk = vm.disk === undefined ? [] : ['-drive', `file=${image},format=raw,if=virtio`];
    let endWatch: (() => Promise<AgentLoad>) | undefined;
    let strain: AgentLoad | undefined;
    const run = await runOf(lab, vm.ram, disk, {
      before: async () => {
        endWatch = await hosts.watch();
      },
      after: async () => {
        strain = await endWatch?.();
      },
    });
    const migration = await migrateWithAgents(run, hosts.cluster, {
      dataPath,
      ...(vm.disk && { disks: 'copy' }),
    });
    assert(strain !== undefined, 'the agents were watched');
    return { ...migration, strain };
  });
}

/** With private RAM, because QEMU would allocate all of a shared file. */
export async function migrateByQemu(lab: SizeLab, ram: Extent): Promise<VmMigration> {
  return await migrateWithQemu(await runOf(lab, ram, []));
}

interface Hooks {
  before(): Promise<void>;
  after(): Promise<void>;
}

async function runOf(
  { qemu, directory }: SizeLab,
  ram: Extent,
  more: readonly string[],
  hooks?: Hooks,
): Promise<VmRun> {
  const firmware = join(directory, 'counter.bin');
  await runScript('guests/counter.mjs', firmware, 'counter', 'SLEEPS=1');
  const size = `${ram.sizeBytes / MIB}M`;
  const args = withOneSerialFile([
    ...['-machine', 'q35,memory-backend=ram0', '-accel', 'tcg,tb-size=8', '-m', size],
    ...['-object', `memory-backend-memfd,id=ram0,size=${size},reserve=off,share=on`],
    ...['-nodefaults', '-display', 'none', '-serial', 'file:@RUN@/serial', '-bios', firmware],
    ...more,
  ]);
  runCount += 1;
  const name = `vm${runCount}`;
  return {
    vm: { qemu, args },
    directory,
    name,
    createObserver: () => {
      const ticks = tickObserver([serialPath(directory, name)]);
      let cool = (): void => {};
      return {
        before: async () => {
          await fillRam(findQemu(directory, name) ?? 0, ram);
          cool = await keepWarm(ram.usedBytes);
          await ticks.before();
          await hooks?.before();
        },
        after: async () => {
          await hooks?.after();
          return await ticks.after();
        },
        close: () => {
          cool();
          ticks.close();
        },
      };
    },
  };
}

/** Holds warm memory for the destination, until the function that it resolves with is called. */
function keepWarm(bytes: number): Promise<() => void> {
  const pool = `/dev/shm/dwcp-size-${process.pid}-${runCount}`;
  return new Promise((resolve, reject) => {
    withWarmMemory(pool, bytes, () => new Promise<void>(resolve)).catch(reject);
  });
}

async function fillRam(pid: number, ram: Extent): Promise<void> {
  const file = sharedFiles(pid).find(({ sizeBytes }) => sizeBytes === ram.sizeBytes);
  const address = file?.address ?? (await anonymousRamAddress(pid, ram.sizeBytes));
  assert(address !== null, "one of QEMU's mappings has the size of the RAM");
  const fd = openSync(`/proc/${pid}/mem`, 'r+');
  try {
    fill(fd, Number(address), ram);
  } finally {
    closeSync(fd);
  }
}

function createDisk(path: string, disk: Extent): void {
  const fd = openSync(path, 'w');
  try {
    ftruncateSync(fd, disk.sizeBytes);
    fill(fd, 0, disk);
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}

/** Leaves the first piece alone, which is the guest's own. */
function fill(fd: number, start: number, { sizeBytes, usedBytes }: Extent): void {
  const noise = createCipheriv('aes-128-ctr', randomBytes(16), Buffer.alloc(16));
  const zeros = Buffer.alloc(PIECE_BYTES);
  const places = Math.floor(sizeBytes / PIECE_BYTES) - 1;
  const pieces = Math.min(places, Math.round(usedBytes / PIECE_BYTES));
  for (let piece = 0; piece < pieces; piece += 1) {
    const position = start + (1 + Math.floor((piece * places) / pieces)) * PIECE_BYTES;
    const written = writeSync(fd, noise.update(zeros), 0, PIECE_BYTES, position);
    assert(written === PIECE_BYTES, 'a piece is written whole');
  }
}

/** The largest file of at most `sizeBytes` that the file system of `directory` allows, in whole GiB. */
export function largestDiskBytes(directory: string, sizeBytes: number): number {
  const path = join(directory, 'largest');
  const fd = openSync(path, 'w');
  try {
    for (let bytes = sizeBytes; ; bytes -= GIB) {
      try {
        ftruncateSync(fd, bytes);
        return bytes;
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== 'EFBIG') throw error;
      }
    }
  } finally {
    closeSync(fd);
    rmSync(path);
  }
}
