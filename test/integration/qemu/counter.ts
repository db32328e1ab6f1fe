/** A small QEMU guest that counts. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TickWatch } from '../../../src/lab/tick-watch.ts';
import type { QemuBinary } from '../../../src/ports/vmm/host.ts';
import { until } from '../../util/until.ts';

const found = execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8', timeout: 300_000 });
const { binary, args, env } = JSON.parse(found) as QemuBinary;
export const qemu: QemuBinary = { binary, args, env };
export const directory: string = mkdtempSync(join(tmpdir(), 'dwcp-qemu-move-'));
const firmware = join(directory, 'counter.bin');
execFileSync('node', ['scripts/guests/counter.mjs', firmware]);
process.once('exit', () => rmSync(directory, { recursive: true, force: true }));

export const PAGES = 16384;
export const MACHINE: readonly string[] = [
  '-machine',
  'q35,accel=tcg,memory-backend=mem0',
  '-m',
  '64M',
  '-nodefaults',
];
export const COUNTER: readonly string[] = [
  '-display',
  'none',
  '-bios',
  firmware,
  '-serial',
  'file:@RUN@/serial',
];
const SHARED = ['-object', 'memory-backend-memfd,id=mem0,size=64M,share=on'];
export const GUEST: readonly string[] = [...MACHINE, ...SHARED, ...COUNTER];
/**
 * Adds incompressible data to slow a migration down. The counter guest's own memory compresses to a
 * few kilobytes.
 */
export const NOISY: readonly string[] = withNoise(2 ** 20);
/** More data than can be in flight, so QEMU cannot have sent all of it when the link is cut. */
export const LOUD: readonly string[] = withNoise(16 * 2 ** 20);

/** `WITH_CACHED_DISK` is `LOUD` with a disk of the same data, as if the guest had read it. */
export const CACHED_DISK: string = join(directory, `noise-${16 * 2 ** 20}.bin`);
export const WITH_CACHED_DISK: readonly string[] = [
  ...LOUD,
  '-drive',
  `if=virtio,format=raw,file=${CACHED_DISK}`,
];

/**
 * Resolves when the guest's counter has advanced by `by`, and checks that it has skipped no number.
 */
export async function countsOn(watch: TickWatch, by: number): Promise<void> {
  const from = watch.report().operations;
  await until(() => watch.report().operations >= from + by, `the guest counts to ${from + by}`, {
    seen: () => watch.report(),
  });
  assert.equal(watch.fault, null);
}

/** `GUEST` with its count in the memory of this video card. */
export function drawingOn(card: string): readonly string[] {
  const drawing = join(directory, 'drawing.bin');
  execFileSync('node', ['scripts/guests/counter.mjs', drawing, 'counter', 'DRAWS=1']);
  const args = GUEST.map((arg) => (arg === firmware ? drawing : arg));
  return [...args, '-device', `${card},romfile=,addr=5`];
}

function withNoise(sizeBytes: number): readonly string[] {
  const noise = join(directory, `noise-${sizeBytes}.bin`);
  writeFileSync(noise, randomBytes(sizeBytes));
  return [...GUEST, '-device', `loader,file=${noise},addr=0x1000000,force-raw=on`];
}
