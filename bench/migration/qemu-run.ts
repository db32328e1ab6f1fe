/** One migration of a plain QEMU on loopback, by dwcp's agents or by QEMU itself, with the same clocks for both. */
import { setTimeout as delay } from 'node:timers/promises';
import type { MigrateOptions } from '../../src/api.ts';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { freePort } from '../../src/lab/free-ports.ts';
import type { MemoryPath } from '../../src/ports/hypervisor.ts';
import { assert } from '../../src/util/assert.ts';
import { clientOf, removeVm } from '../cluster.ts';
import { until } from '../until.ts';
import type { GuestObserver } from './guest-observer.ts';
import { killVm, launchVm, type PlainVm, type VmHandle, withPrivateRam } from './qemu-vm.ts';
import { assertVerified } from './receipt.ts';
import { withoutPoolGrowth } from './warm-memory.ts';

export interface VmMigration {
  /** From the start of the destination QEMU to the end of the source, with dwcp's comparison of memory. */
  readonly wholeMs: number;
  readonly downtimeMs: number;
}

export interface VmRun {
  /** With shared RAM. On QEMU's stream it gets private RAM, because sending would allocate all of a file. */
  readonly vm: PlainVm;
  readonly directory: string;
  readonly name: string;
  readonly createObserver: () => GuestObserver;
}

export interface AgentsWay extends Pick<MigrateOptions, 'disks'> {
  /** The path that the migration must take. */
  readonly dataPath: MemoryPath['dataPath'];
}

const MIGRATED_WITHIN_MS = 1_200_000;
/** `query-migrate` takes QEMU's global lock, so frequent polls would slow the peer down. */
const POLL_MS = 250;

export function migrateWithQemu(run: VmRun): Promise<VmMigration> {
  const { vm, directory, name } = run;
  return withSource(run, 'stream', async (source, observer) => {
    const targets: VmHandle[] = [];
    try {
      return await observed(observer, async () => {
        const waiting = ['-incoming', 'defer'];
        const target = await launchVm(withPrivateRam(vm), directory, `dest-${name}`, waiting);
        targets.push(target);
        await transfer(source, target);
        await killVm(source.running);
      });
    } finally {
      for (const { qmp, running } of targets) {
        qmp.close();
        await killVm(running);
      }
    }
  });
}

async function transfer(source: VmHandle, target: VmHandle): Promise<void> {
  const uri = `tcp:127.0.0.1:${await freePort()}`;
  const capabilities = [{ capability: 'return-path', state: true }];
  for (const { qmp } of [source, target])
    await qmp.ask('migrate-set-capabilities', { capabilities });
  // libvirt too lifts QEMU's default limit of 128 MiB/s.
  await source.qmp.ask('migrate-set-parameters', { 'max-bandwidth': 0 });
  await target.qmp.ask('migrate-incoming', { uri });
  await source.qmp.ask('migrate', { uri });
  const isComplete = async (): Promise<boolean> => {
    await Promise.race([delay(POLL_MS), target.resumed]);
    const info = await source.qmp.ask<{ status?: string; 'error-desc'?: string }>('query-migrate');
    assert(info.status !== 'failed', `QEMU's migration works: ${info['error-desc']}`);
    return info.status === 'completed';
  };
  await until(isComplete, "QEMU's migration", { withinMs: MIGRATED_WITHIN_MS, everyMs: 1 });
}

export function migrateWithAgents(
  run: VmRun,
  cluster: DemoCluster,
  { dataPath, ...asked }: AgentsWay,
): Promise<VmMigration> {
  return withSource(run, dataPath, async (source, observer) => {
    source.qmp.close(); // QEMU listens to one at a time, and from now on to the agent
    const client = clientOf(cluster, 'a');
    await client.startGuest('qemu', run.name, { qmpPath: source.running.qmpPath });
    try {
      const migration = await observed(observer, async () => {
        assertVerified(await client.migrate(run.name, { ...asked, to: 'b' }, () => {}), dataPath);
      });
      const guest = (await clientOf(cluster, 'b').guests()).find((each) => each.name === run.name);
      assert(guest?.state === 'running', `"${run.name}" runs on b`);
      return migration;
    } finally {
      await removeVm(cluster, run.name);
    }
  });
}

async function observed(
  observer: GuestObserver,
  migrate: () => Promise<void>,
): Promise<VmMigration> {
  await observer.before();
  const wholeMs = await withoutPoolGrowth(async () => {
    const startedAtMs = performance.now();
    await migrate();
    return performance.now() - startedAtMs;
  });
  const { downtimeMs, fault } = await observer.after();
  assert(fault === null, `the guest is what it was: ${fault}`);
  return { wholeMs, downtimeMs };
}

async function withSource<Result>(
  { vm, directory, name, createObserver }: VmRun,
  dataPath: MemoryPath['dataPath'],
  work: (source: VmHandle, observer: GuestObserver) => Promise<Result>,
): Promise<Result> {
  const observer = createObserver();
  let source: VmHandle | null = null;
  try {
    const machine = dataPath === 'direct' ? vm : withPrivateRam(vm);
    source = await launchVm(machine, directory, name, [], dataPath);
    return await work(source, observer);
  } finally {
    observer.close();
    source?.qmp.close();
    if (source !== null) await killVm(source.running);
  }
}
