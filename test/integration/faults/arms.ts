/** The kinds of guest that fault tests migrate, each as small as possible. */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { DemoCluster } from '../../../src/lab/cluster.ts';
import type { QemuBinary } from '../../../src/ports/vmm/host.ts';
import type { Census } from './census.ts';
import { MemoryCensus } from './memory-census.ts';
import { QemuCensus } from './qemu-census.ts';

const FILLED_BYTES = 16 * 2 ** 20;

export interface Arm {
  readonly kind: 'memory' | 'qemu';
  /** Added to every agent's configuration. */
  readonly settings: Readonly<Record<string, unknown>>;
  /** Passed to `startGuest`. */
  readonly options: object;
  census(cluster: DemoCluster): Census;
  dispose(): void;
}

export function memoryArm(): Arm {
  const options = { memoryBytes: FILLED_BYTES, dirtyBytesPerSec: 2 ** 20 };
  return {
    kind: 'memory',
    settings: {},
    options,
    census: ({ directory }) => new MemoryCensus(directory),
    dispose: () => {},
  };
}

/** Firmware that counts on the serial port, in an emulated machine. Its shared RAM takes the direct path. */
export function qemuArm(): Arm {
  const found = execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8', timeout: 300_000 });
  const { binary, args, env } = JSON.parse(found) as QemuBinary;
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-counter-'));
  const firmware = join(directory, 'counter.bin');
  execFileSync('node', ['scripts/guests/counter.mjs', firmware]);
  // Random data makes the first round take a while, because untouched pages are not sent.
  const noise = join(directory, 'noise.bin');
  writeFileSync(noise, randomBytes(FILLED_BYTES));
  const loader = ['-device', `loader,file=${noise},addr=0x1000000,force-raw=on`];
  const machine = ['-machine', 'q35,accel=tcg,memory-backend=mem0', '-m', '64M', '-nodefaults'];
  const memory = ['-object', 'memory-backend-memfd,id=mem0,size=64M,share=on'];
  const devices = ['-display', 'none', '-bios', firmware, '-serial', 'file:@RUN@/serial'];
  return {
    kind: 'qemu',
    settings: { qemu: { binary, args, env } },
    options: { args: [...machine, ...memory, ...devices, ...loader] },
    census: ({ directory, dataDirs }) => new QemuCensus(directory, dataDirs),
    dispose: () => rmSync(directory, { recursive: true, force: true }),
  };
}
