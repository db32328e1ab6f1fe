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
/** The counter's own memory shrinks to a few kilobytes; what is slow has to be large as no codec can help. */
export const NOISY: readonly string[] = withNoise(2 ** 20);
/** More than is on its way at a time: QEMU cannot have sent all of it when the link is gone. */
export const LOUD: readonly string[] = withNoise(16 * 2 ** 20);

export interface Hosts {
  readonly cluster: DemoCluster;
  readonly a: AdminClient;
  readonly b: AdminClient;
  readonly watch: TickWatch;
}

/**
 * By the direct path memory goes past QEMU. Within QEMU's stream pages go apart from the rest in `internet`, and the
 * stream goes as it is in `datacenter`.
 */
export type Mode = 'internet' | 'datacenter';
export type DataPathName = 'direct' | 'stream';
export const WAYS: readonly { readonly dataPath: DataPathName; readonly mode: Mode }[] = [
  { dataPath: 'direct', mode: 'internet' },
  { dataPath: 'direct', mode: 'datacenter' },
  { dataPath: 'stream', mode: 'internet' },
  { dataPath: 'stream', mode: 'datacenter' },
];
/** On however busy a machine. */
export const AGENT_BACK_WITHIN_MS = 300_000;

/** A memfd is sent within the stream by recent QEMUs, unless dwcp starts the guest and gives the file a name. */
export async function start(
  { cluster, a, watch }: Hosts,
  args: readonly string[],
  dataPath: DataPathName = 'direct',
): Promise<void> {
  if (dataPath === 'direct') await a.startGuest('qemu', 'vm', { args });
  else {
    // Its destination QEMUs have the same file, by the name that it has here.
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
): Promise<void> {
  // Small chunks tell progress in the midst of a small guest. Spinning guests keep a leader from its heartbeats.
  const cluster = await startCluster({
    settings: {
      qemu,
      migrations: { resumeGraceMs },
      link: { mode, chunkBytes: 2 ** 16 },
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

/** Resolves when the guest counted on by so much; its counts so far had no gap. */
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

/** Where no agent looks for guests of its own. */
function operatorsDir(cluster: DemoCluster): string {
  return join(cluster.directory, 'operator');
}

export function operatorsGuest(cluster: DemoCluster): string {
  return join(operatorsDir(cluster), 'qemu-guests', 'vm');
}

/** Starts a move that lasts until the link's limit is lifted, and resolves once pages go. */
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

/** QEMUs of a host that live. */
export function processesOf(cluster: DemoCluster, host: number): readonly number[] {
  const guests = join(cluster.dataDirs[host] ?? '', 'qemu-guests');
  return qemuFolders(cluster, host).flatMap((name) =>
    processesWith(qmpArgument(join(guests, name))),
  );
}

/** Folders of guests on a host, with a QEMU or without. */
export function qemuFolders(cluster: DemoCluster, host: number): readonly string[] {
  const guests = join(cluster.dataDirs[host] ?? '', 'qemu-guests');
  if (!existsSync(guests)) return [];
  return readdirSync(guests);
}
