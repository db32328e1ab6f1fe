/** Three agents, and a small QEMU guest that counts. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after } from 'node:test';
import type { AdminClient } from '../../../src/agent/admin-client.ts';
import type { MigrationReceipt } from '../../../src/api.ts';
import type { DemoCluster } from '../../../src/cli/demo/cluster.ts';
import { TickWatch } from '../../../src/cli/demo/tick-watch.ts';
import { processesWith } from '../../../src/hypervisors/qemu/find-process.ts';
import { launchQemu, qmpArgument } from '../../../src/hypervisors/qemu/launch.ts';
import type { QemuBinary } from '../../../src/ports/qemu/host.ts';
import { startCluster } from '../../util/cluster.ts';
import { until } from '../../util/until.ts';

const found = execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8', timeout: 300_000 });
const { binary, args, env } = JSON.parse(found) as QemuBinary;
export const qemu: QemuBinary = { binary, args, env };
export const folder: string = mkdtempSync(join(tmpdir(), 'dwcp-qemu-move-'));
const firmware = join(folder, 'counter.bin');
execFileSync('node', ['scripts/guests/counter.mjs', firmware]);
after(() => rmSync(folder, { recursive: true, force: true }));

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

export interface Hosts {
  readonly cluster: DemoCluster;
  readonly a: AdminClient;
  readonly b: AdminClient;
  readonly watch: TickWatch;
}

/**
 * On the direct path, memory bypasses QEMU. With QEMU's stream, `internet` mode extracts the pages
 * and sends them separately, and `datacenter` mode forwards the stream unchanged.
 */
export type Mode = 'internet' | 'datacenter';
export type DataPathName = 'direct' | 'stream';
export const WAYS: readonly { readonly dataPath: DataPathName; readonly mode: Mode }[] = [
  { dataPath: 'direct', mode: 'internet' },
  { dataPath: 'direct', mode: 'datacenter' },
  { dataPath: 'stream', mode: 'internet' },
  { dataPath: 'stream', mode: 'datacenter' },
];
/** Long enough even on a very busy machine. */
export const AGENT_BACK_WITHIN_MS = 300_000;

/**
 * With recent QEMUs, memfd RAM is sent in QEMU's stream, unless dwcp starts the guest and names the
 * file.
 */
export async function start(
  { cluster, a, watch }: Hosts,
  args: readonly string[],
  dataPath: DataPathName = 'direct',
): Promise<void> {
  if (dataPath === 'direct') await a.startGuest('qemu', 'vm', { args });
  else {
    // Destination QEMUs write to the same serial file, under the same path.
    const serial = ['-chardev', 'file,id=serial,path=@RUN@/serial,append=on'];
    const argv = args.map((arg) => arg.replace('file:@RUN@/serial', 'chardev:serial'));
    const { qmpPath } = await launchQemu(qemu, [...serial, ...argv], operatorsGuest(cluster));
    await a.startGuest('qemu', 'vm', { qmpPath });
  }
  await watch.ready();
}

export async function withHosts(
  work: (hosts: Hosts) => Promise<void>,
  mode: Mode = 'datacenter',
  resumeGraceMs: number = 2000,
  encryption: 'on' | 'off' = 'on',
): Promise<void> {
  // Small chunks let even a small guest report progress partway. The election timeout is long
  // because busy guests delay the leader's heartbeats.
  const cluster = await startCluster({
    settings: {
      qemu,
      migrations: { resumeGraceMs },
      link: { mode, encryption, chunkBytes: 2 ** 16 },
      group: { electionMs: 600 },
    },
  });
  const watch = new TickWatch([...cluster.dataDirs, operatorsDir(cluster)]);
  try {
    const [a, b] = [cluster.clients.get('a'), cluster.clients.get('b')];
    assert.ok(a !== undefined && b !== undefined);
    await work({ cluster, a, b, watch });
  } finally {
    watch.close();
    await cluster.stop();
    for (const pid of processesWith(qmpArgument(operatorsGuest(cluster)))) {
      process.kill(pid, 'SIGKILL');
    }
  }
}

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

export async function states(client: AdminClient): Promise<readonly string[]> {
  return (await client.guests()).map(({ state }) => state);
}

function withNoise(sizeBytes: number): readonly string[] {
  const noise = join(folder, `noise-${sizeBytes}.bin`);
  writeFileSync(noise, randomBytes(sizeBytes));
  return [...GUEST, '-device', `loader,file=${noise},addr=0x1000000,force-raw=on`];
}

/** A directory that no agent scans for its own guests. */
function operatorsDir(cluster: DemoCluster): string {
  return join(cluster.directory, 'operator');
}

export function operatorsGuest(cluster: DemoCluster): string {
  return join(operatorsDir(cluster), 'qemu-guests', 'vm');
}

/**
 * Starts a migration that lasts until the link's bandwidth limit is lifted. Resolves once pages are
 * being sent.
 */
export async function endlessMove(a: AdminClient): Promise<{ moving: Promise<MigrationReceipt> }> {
  await a.setMaxBandwidth('b', 100_000);
  let isUnderWay = false;
  const moving = a.migrate('vm', { to: 'b', maxDowntimeMs: 5_000 }, ({ wireBytes }) => {
    isUnderWay ||= wireBytes > 0;
  });
  moving.catch(() => {});
  await until(() => isUnderWay, 'pages go');
  return { moving };
}

/** The pids of a host's live QEMU processes. */
export function processesOf(cluster: DemoCluster, host: number): readonly number[] {
  const guests = join(cluster.dataDirs[host] ?? '', 'qemu-guests');
  return qemuFolders(cluster, host).flatMap((name) =>
    processesWith(qmpArgument(join(guests, name))),
  );
}

/** The guest directories on a host, whether or not their QEMU is running. */
export function qemuFolders(cluster: DemoCluster, host: number): readonly string[] {
  const guests = join(cluster.dataDirs[host] ?? '', 'qemu-guests');
  if (!existsSync(guests)) return [];
  return readdirSync(guests);
}
