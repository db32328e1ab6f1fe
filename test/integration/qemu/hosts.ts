/** Three agents on separate hosts, for the guest that counts. */

import assert from 'node:assert/strict';
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import type { AdminClient } from '../../../src/agent/admin-client.ts';
import type { MigrationReceipt } from '../../../src/api.ts';
import {
  descriptorLinks,
  pidsWithArgument,
  readTextOrEmpty,
} from '../../../src/hypervisors/process/find.ts';
import { launchQemu, qmpArgument } from '../../../src/hypervisors/vmm/launch.ts';
import type { DemoCluster } from '../../../src/lab/cluster.ts';
import { TickWatch } from '../../../src/lab/tick-watch.ts';
import { isGate } from '../../util/gate.ts';
import { type SeparateCluster, startSeparateCluster } from '../../util/separate-hosts.ts';
import { until } from '../../util/until.ts';
import { qemu } from './counter.ts';

export * from './counter.ts';

export interface Hosts {
  readonly cluster: SeparateCluster;
  readonly a: AdminClient;
  readonly b: AdminClient;
  readonly watch: TickWatch;
}

/** A link in `internet` mode encodes pages, and one in `datacenter` mode sends them raw. */
export type Mode = 'internet' | 'datacenter';
export type DataPathName = 'direct' | 'stream';
export const WAYS: readonly { readonly dataPath: DataPathName; readonly mode: Mode }[] = [
  { dataPath: 'direct', mode: 'datacenter' },
  { dataPath: 'stream', mode: 'internet' },
  { dataPath: 'direct', mode: 'internet' },
  { dataPath: 'stream', mode: 'datacenter' },
];
/** Faults meet each data path and each mode in the gate, and every pair of them in the full run. */
export const FAULTY_WAYS: typeof WAYS = isGate ? WAYS.slice(0, 2) : WAYS;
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
    const { qmpPath } = await startByHand(cluster, [...serial, ...argv]);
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
  const cluster = await startSeparateCluster({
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
  }
}

export async function states(client: AdminClient): Promise<readonly string[]> {
  return (await client.guests()).map(({ state }) => state);
}

/** A directory that no agent scans for its own guests. */
export function operatorsDir(cluster: DemoCluster): string {
  return join(cluster.directory, 'operator');
}

/** Starts a QEMU on host a without its agent, in a directory that the `watch` reads. */
export function startByHand(
  cluster: SeparateCluster,
  args: readonly string[],
): ReturnType<typeof launchQemu> {
  const directory = join(operatorsDir(cluster), 'qemu-guests', 'vm');
  return launchQemu(cluster.host('a').qemu(qemu), args, directory);
}

/**
 * Starts a migration that lasts until the link's bandwidth limit is lifted. Resolves once pages are
 * being sent.
 */
export async function startEndlessMigration(
  a: AdminClient,
): Promise<{ migration: Promise<MigrationReceipt> }> {
  await a.setMaxBandwidth('b', 100_000);
  let isUnderWay = false;
  const migration = a.migrate('vm', { to: 'b', maxDowntimeMs: 5_000 }, ({ wireBytes }) => {
    isUnderWay ||= wireBytes > 0;
  });
  migration.catch(() => {});
  await until(() => isUnderWay, 'pages go');
  return { migration };
}

/** The pids of a host's live QEMU processes. */
export function processesOf(cluster: DemoCluster, host: number): readonly number[] {
  const guests = join(cluster.dataDirs[host] ?? '', 'qemu-guests');
  return qemuDirectories(cluster, host).flatMap((name) =>
    pidsWithArgument(qmpArgument(join(guests, name))),
  );
}

/** The guest directories on a host, whether or not their QEMU is running. */
export function qemuDirectories(cluster: DemoCluster, host: number): readonly string[] {
  const guests = join(cluster.dataDirs[host] ?? '', 'qemu-guests');
  if (!existsSync(guests)) return [];
  return readdirSync(guests);
}

/**
 * Whether the agent has connected to the socket on which the destination QEMU waits for the device
 * state.
 */
export function isConnected(pid: number): boolean {
  const connections = [
    ...readTextOrEmpty(`/proc/${pid}/net/unix`).matchAll(/ 03 +(\d+) \S+\/in$/gm),
  ];
  return connections.some(([, inode]) => descriptorLinks(pid).includes(`socket:[${inode}]`));
}
