/** Agents as processes, for the benchmarks that migrate VMs between them. */
import type { AdminClient } from '../src/agent/admin-client.ts';
import type { DemoCluster } from '../src/lab/cluster.ts';
import { assert } from '../src/util/assert.ts';
import { until } from './until.ts';

export function clientOf({ clients }: DemoCluster, host: string): AdminClient {
  const client = clients.get(host);
  assert(client !== undefined, `the cluster has a host ${host}`);
  return client;
}

/** Resolves once every agent knows a leader and has streams to all its peers. */
export async function linked({ clients }: DemoCluster): Promise<void> {
  for (const [host, client] of clients) {
    const isLinked = async (): Promise<boolean> => {
      const { group, peers } = await client.status();
      return group.leader !== null && peers.every((peer) => peer.connected && peer.streams > 0);
    };
    // The agent may be restarting.
    const poll = () => isLinked().catch(() => false);
    await until(poll, `the links of ${host}`, { withinMs: 300_000, everyMs: 50 });
  }
}

/** Kills the VM on host a or b and waits until neither lists it, because the next VM needs its memory. */
export async function removeVm(cluster: DemoCluster, name: string): Promise<void> {
  await until(async () => {
    const listings = ['a', 'b'].map((host) => clientOf(cluster, host).guests());
    // A listing may fail when it races with the VM's exit.
    const all = await Promise.all(listings).catch(() => null);
    const left = all?.flat().filter((guest) => guest.name === name);
    for (const { pid } of left ?? []) killIfAlive(pid);
    return left?.length === 0;
  }, `the end of "${name}"`);
}

export function killIfAlive(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL');
  } catch {
    // The process has already exited.
  }
}
