/** Where VMs start, also when several hosts start them at once. */
import assert from 'node:assert/strict';
import { NO_RULES, type VmTie } from '../../../src/ports/placement.ts';
import { until } from '../../util/until.ts';
import { type EmbedderCase, HOSTS, type Host, type TestCluster } from './cluster.ts';

const MIB = 2 ** 20;

/** Defines VMs, which the `starters` then start all at once. Returns the sorted hosts and error codes. */
async function startAtOnce(
  cluster: TestCluster,
  vms: readonly string[],
  { ties = [], hosts = [], starters = HOSTS }: StartOptions = {},
): Promise<string[]> {
  const node = cluster.node('host-0');
  for (const vm of vms) {
    await node.vms.define(vm, { kind: 'memory', memoryBytes: 4 * MIB, dirtyBytesPerSec: 0 });
    if (ties.length > 0) await node.placement.setRules(vm, { ...NO_RULES, ties });
  }
  const starts = vms.map((vm, at) => {
    const host = hosts[at];
    const starter = cluster.node(starters[at % starters.length] as Host);
    return starter.vms.start(vm, host ? { host } : {}).then(
      (place) => place.host,
      (error) => error.code,
    );
  });
  return (await Promise.all(starts)).sort();
}

interface StartOptions {
  readonly ties?: readonly VmTie[];
  readonly hosts?: readonly Host[];
  readonly starters?: readonly Host[];
}

/** A real VM would outlive its node. */
function killingVms(run: EmbedderCase['run']): EmbedderCase['run'] {
  return async (cluster) => {
    try {
      await run(cluster);
    } finally {
      for (const node of HOSTS.map((host) => cluster.node(host)))
        await Promise.all(node.guests().map(({ name }) => node.vms.stop(name, { force: true })));
    }
  };
}

const names = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, at) => `${prefix}-${at}`);
const tie = (type: VmTie['type'], group: string, zone = 'host'): VmTie[] => [
  { type, group, zone, count: 1 },
];
const REFUSED = 'ERR_DWCP_PLACEMENT';

export const placementCases: readonly EmbedderCase[] = [
  {
    name: 'concurrent starts spread as they would in turn, from one host or from all',
    hostOptions: () => ({ placement: { memoryBytes: 512 * MIB } }),
    run: killingVms(async (cluster) => {
      const twoEach = [...HOSTS, ...HOSTS].sort();
      assert.deepEqual(
        await startAtOnce(cluster, names('a', 6), { starters: ['host-1'] }),
        twoEach,
      );
      assert.deepEqual(await startAtOnce(cluster, names('b', 6)), twoEach);
    }),
  },
  {
    name: 'concurrent starts keep VMs apart, on hosts and in racks',
    hostOptions: (host) => ({ labels: { rack: host === 'host-2' ? 'right' : 'left' } }),
    run: killingVms(async (cluster) => {
      const onHosts = await startAtOnce(cluster, names('a', 4), { ties: tie('apart', 'a') });
      assert.deepEqual(onHosts, [REFUSED, ...HOSTS]);
      const ties = tie('apart', 'b', 'rack');
      const [refused, left, right] = await startAtOnce(cluster, names('b', 3), {
        ties,
        hosts: HOSTS,
      });
      assert.deepEqual([refused, right], [REFUSED, 'host-2']);
      assert.match(left ?? '', /host-[01]/);
    }),
  },
  {
    name: 'concurrent starts keep VMs together, and only one of those that name different hosts succeeds',
    run: killingVms(async (cluster) => {
      const free = await startAtOnce(cluster, names('a', 4), { ties: tie('together', 'a') });
      assert.deepEqual(free, Array(4).fill(cluster.node('host-0').owners()[0]?.owner));
      const ties = tie('together', 'b');
      const named = await startAtOnce(cluster, names('b', 3), { ties, hosts: HOSTS });
      assert.equal(named.filter((each) => each === REFUSED).length, 2);
    }),
  },
  {
    name: 'concurrent starts fill the hosts and no more, and a VM reports its declared size',
    hostOptions: () => ({ placement: { memoryBytes: 9 * MIB } }),
    run: killingVms(async (cluster) => {
      const named = await startAtOnce(cluster, names('a', 3), { hosts: Array(3).fill('host-0') });
      assert.deepEqual(named, [REFUSED, 'host-0', 'host-0']);
      const free = await startAtOnce(cluster, names('b', 5));
      assert.deepEqual(free, [REFUSED, 'host-1', 'host-1', 'host-2', 'host-2']);
      const guest = await until(() => cluster.node('host-0').guests()[0]);
      assert.equal(guest.memoryBytes, 4 * MIB);
    }),
  },
];
