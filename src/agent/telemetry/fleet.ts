/**
 * Metrics of membership, fence agents and host records. They have no per-host label, because a
 * thousand agents would then export a million series.
 */
import { Gauge, type Registry } from 'prom-client';
import type { DwcpNode } from '../../api/node.ts';

export function addFleetSeries(
  registry: Registry,
  node: Pick<DwcpNode, 'groupMembers' | 'failingFenceAgents'>,
): void {
  const registers = [registry];
  new Gauge({
    name: 'dwcp_fence_agents_failing',
    help: "Fence agents that failed this host's last test, or that it distrusts.",
    registers,
    collect() {
      this.set(node.failingFenceAgents?.().length ?? 0);
    },
  });
  new Gauge({
    name: 'dwcp_hosts',
    help: 'Hosts of the cluster by health, as seen from this host.',
    labelNames: ['health'],
    registers,
    collect() {
      for (const health of ['alive', 'suspect', 'dead']) this.set({ health }, 0);
      for (const { health } of node.groupMembers()) this.inc({ health });
    },
  });
  new Gauge({
    name: 'dwcp_hosts_short_of_space',
    help: 'Hosts whose data directory is on a file system that is almost full (low) or full.',
    labelNames: ['level'],
    registers,
    collect() {
      for (const level of ['low', 'full']) this.set({ level }, 0);
      for (const { record } of node.groupMembers())
        if (record?.spaceShortage) this.inc({ level: record.spaceShortage });
    },
  });
  new Gauge({
    name: 'dwcp_host_records',
    help: 'Hosts by the freshness of their resource report on this host.',
    labelNames: ['state'],
    registers,
    collect() {
      for (const state of ['fresh', 'stale', 'missing']) this.set({ state }, 0);
      for (const { record } of node.groupMembers())
        this.inc({ state: record ? (record.isStale ? 'stale' : 'fresh') : 'missing' });
    },
  });
  new Gauge({
    name: 'dwcp_host_record_staleness_seconds',
    help: 'Age of the oldest resource report of a live host.',
    registers,
    collect() {
      const liveMembers = node.groupMembers().filter(({ health }) => health !== 'dead');
      this.set(Math.max(0, ...liveMembers.map(({ record }) => record?.ageMs ?? 0)) / 1000);
    },
  });
}
