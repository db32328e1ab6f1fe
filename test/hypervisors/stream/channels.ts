/** Migrates a real QEMU that uses multifd channels into one that does not, through the pipeline. */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { Qmp } from '../../../src/hypervisors/vmm/qmp.ts';
import { QemuFeeder } from '../../../src/hypervisors/vmm/stream/feeder.ts';
import { PageCarrier } from '../../../src/hypervisors/vmm/stream/page-carrier.ts';
import type { IncomingOptions } from '../../../src/ports/hypervisor.ts';
import type { QemuBinary } from '../../../src/ports/vmm/host.ts';
import { EMPTY_LAUNCH } from '../../../src/ports/vmm/launch-data.ts';
import { toPromise } from '../../../src/util/promised.ts';
import { DIGEST_KEY, MIB, pairUp } from '../../transports/bulk-pair.ts';
import { until } from '../../util/until.ts';
import { TRANSFER } from './ends.ts';
import { socketPath } from './fake-qemu.ts';

const MEMORY_BYTES = 64 * MIB;
const CHANNEL_COUNT = 3;

interface Options {
  /** Beside the guest's memory, QEMU then also sends a section that is not the RAM's. */
  readonly hasBitmap?: boolean;
  readonly parameters?: Readonly<Record<string, unknown>>;
  readonly bytesPerSec?: number;
  readonly noiseBytes?: number;
}

/** Resolves once both QEMUs have the same memory. Rejects with the first failure of either end. */
export async function migrateOverChannels(
  t: TestContext,
  binary: QemuBinary,
  options: Options = {},
): Promise<void> {
  const { source, destination, failures } = await beginMigration(t, binary, options);
  await until(async () => {
    if (failures.length > 0) return true;
    return (await queryMigration(source.qmp)).status === 'completed';
  }, 'the migration completes');
  assert.deepEqual(failures, []);

  const [sent, arrived] = await Promise.all([source.readMemory(), destination.readMemory()]);
  assert.ok(sent.equals(arrived), 'both QEMUs have the same RAM and firmware');
  const nodes = await destination.qmp.ask('query-named-block-nodes');
  assert.equal(JSON.stringify(nodes).includes('daily'), options.hasBitmap ?? false);
}

/** Cancels as `virsh domjobabort` does, while the link takes no more and the channels are full. */
export async function cancelOverStalledLink(t: TestContext, binary: QemuBinary): Promise<void> {
  const { source } = await beginMigration(t, binary, { bytesPerSec: 1000, noiseBytes: 40 * MIB });
  let [sentBytes, equalPolls] = [0, 0];
  await until(async () => {
    const { ram } = await queryMigration(source.qmp);
    equalPolls = ram?.transferred === sentBytes && sentBytes > MIB ? equalPolls + 1 : 0;
    sentBytes = ram?.transferred ?? 0;
    return equalPolls > 10;
  }, 'QEMU can write no more');
  await source.qmp.ask('migrate_cancel');
  await until(
    async () => (await queryMigration(source.qmp)).status === 'cancelled',
    'QEMU ends its migration',
  );
}

function queryMigration(qmp: Qmp) {
  return qmp.ask<{ status: string; ram?: { transferred: number } }>('query-migrate');
}

async function beginMigration(t: TestContext, binary: QemuBinary, options: Options) {
  const { hasBitmap = false, parameters = {}, bytesPerSec = 0, noiseBytes = 16 * MIB } = options;
  const base = socketPath(t);
  execFileSync('node', ['scripts/guests/counter.mjs', `${base}.bios`]);
  writeFileSync(`${base}.noise`, noiseWithHoles(noiseBytes));
  const loader = ['-device', `loader,file=${base}.noise,addr=0x1000000,force-raw=on`];
  const [source, destination] = await Promise.all([
    startQemu(t, binary, base, 'a', loader),
    startQemu(t, binary, base, 'b', ['-S', '-incoming', 'defer']),
  ]);
  if (hasBitmap) await source.qmp.ask('block-dirty-bitmap-add', { node: 'disk', name: 'daily' });
  await enable(destination.qmp, ['return-path', 'dirty-bitmaps']);
  await destination.qmp.ask('migrate-incoming', { uri: `unix:${base}.in` });
  const { link, failures } = await openEnds(t, base, source.pid, destination.pid);
  link.setMaxBandwidth(bytesPerSec);

  await enable(source.qmp, ['return-path', 'dirty-bitmaps', 'multifd']);
  const settings = { 'multifd-channels': CHANNEL_COUNT, 'max-bandwidth': 0, ...parameters };
  await source.qmp.ask('migrate-set-parameters', settings);
  await source.qmp.ask('migrate', { uri: `unix:${base}.out` });
  return { source, destination, failures };
}

/** QEMU sorts the zero pages of a packet out, which shuffles the others. */
function noiseWithHoles(bytes: number): Buffer {
  const noise = randomBytes(bytes);
  for (let at = 0; at < bytes; at += 5 * 4096) noise.fill(0, at, at + 4096);
  return noise;
}

async function startQemu(
  t: TestContext,
  { binary, args = [], env }: QemuBinary,
  base: string,
  name: string,
  more: readonly string[],
) {
  const path = `${base}.${name}`;
  const machine = ['-machine', 'q35,accel=tcg', '-m', `${MEMORY_BYTES}B`, '-nodefaults'];
  const devices = ['-display', 'none', '-bios', `${base}.bios`, '-serial', 'null'];
  const disk = ['-blockdev', 'null-co,node-name=disk'];
  const monitor = ['-qmp', `unix:${path},server=on,wait=off`];
  const child = spawn(binary, [...args, ...machine, ...devices, ...disk, ...monitor, ...more], {
    env: { ...process.env, ...env },
    stdio: 'ignore',
  });
  t.after(() => child.kill('SIGKILL'));
  const open = () =>
    toPromise<Qmp>((done) => Qmp.open({ path, onEvent: () => {}, onClose: () => {} }, done));
  const qmp = await until(() => open().catch(() => null), 'QEMU listens');
  t.after(() => qmp.close());
  const read = async (val: number, size: number): Promise<Buffer> => {
    await qmp.ask('pmemsave', { val, size, filename: `${path}.memory` });
    return readFileSync(`${path}.memory`);
  };
  const readMemory = async () =>
    Buffer.concat([await read(0, MEMORY_BYTES), await read(2 ** 32 - 65_536, 65_536)]);
  return { pid: child.pid ?? assert.fail(), qmp, readMemory };
}

async function enable(qmp: Qmp, names: readonly string[]): Promise<void> {
  const capabilities = names.map((capability) => ({ capability, state: true }));
  await qmp.ask('migrate-set-capabilities', { capabilities });
}

/** Returns the source's link, and a list that gets the failures of both ends. */
async function openEnds(t: TestContext, base: string, sourcePid: number, destinationPid: number) {
  const failures: string[] = [];
  const pair = await pairUp({ streams: 2 });
  const carrier = new PageCarrier(
    {
      ...TRANSFER,
      link: pair.source,
      listenPath: `${base}.out`,
      profile: 'v3',
      channelCount: CHANNEL_COUNT,
      onWritten: () => {},
      onFailure: ({ message }) => failures.push(message),
    },
    { pid: sourcePid, memoryBytes: MEMORY_BYTES },
    DIGEST_KEY,
  );
  const description = { memoryBytes: MEMORY_BYTES, launch: EMPTY_LAUNCH };
  const incoming = { ...TRANSFER, link: pair.target, description, verify: 'after' };
  const feeder = new QemuFeeder(
    {
      incoming: incoming as unknown as IncomingOptions,
      qemuSocketPath: `${base}.in`,
      onEvent: (event) => {
        if (event.type === 'return') carrier.writeReturn(event.bytes);
        if (event.type === 'failed') failures.push(event.error.message);
      },
      onLost: () => failures.push('lost'),
    },
    () => destinationPid,
  );
  t.after(() => {
    for (const each of [carrier, feeder, pair]) each.close();
  });
  return { link: pair.source, failures };
}
