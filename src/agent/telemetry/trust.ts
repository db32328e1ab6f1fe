/**
 * Metrics about Byzantine hosts and diverging state. Per-host series exist only for suspected or
 * convicted hosts.
 */
import type { Registry } from 'prom-client';
import type { DwcpNode } from '../../api/node.ts';
import type { GroupView } from '../../api.ts';
import type { HostRepute } from '../../ports/group/group.ts';
import { CLUSTER_STUCK_TEXT } from '../../ports/group/ownership.ts';
import { faultyReplicasMax } from '../../protocols/consensus/quorum.ts';
import { gauge } from './scraped.ts';

export function addByzantineFaultSeries(registry: Registry, node: Pick<DwcpNode, 'group'>): void {
  const addGroupGauge = (name: string, help: string, value: (group: GroupView) => number) =>
    gauge(registry, name, help, [], (series) => series.set(value(node.group())));
  addGroupGauge(
    'dwcp_group_stuck',
    '1 if every voter has been PBFT primary and none made progress.',
    ({ problem }) => (problem?.includes(CLUSTER_STUCK_TEXT) ? 1 : 0),
  );
  addGroupGauge(
    'dwcp_group_tolerated_liars',
    'Byzantine voters that the cluster tolerates; 0 under Raft.',
    (group) => (group.consensus.engine === 'pbft' ? faultyReplicasMax(group.voters.length) : 0),
  );
  addGroupGauge(
    'dwcp_group_convicted_voters',
    'Voters that provably lied.',
    ({ voters, consensus }) => {
      const convicted = consensus.reputes.filter(({ convictedOf }) => convictedOf !== null);
      return convicted.filter(({ host }) => voters.includes(host)).length;
    },
  );
  addGroupGauge(
    'dwcp_group_state_mismatches',
    'Hosts whose replicated state differs from that of this host.',
    ({ cluster }) => cluster.disagreeing.length,
  );
  addGroupGauge(
    'dwcp_group_outvoted',
    "1 if this host's state differs from that of most voters.",
    ({ cluster }) => Number(cluster.isOutvoted),
  );
  const addHostGauge = (name: string, help: string, value: (reputation: HostRepute) => number) =>
    gauge(registry, name, help, ['host'], (series) => {
      for (const reputation of node.group().consensus.reputes) {
        series.set({ host: reputation.host }, value(reputation));
      }
    });
  addHostGauge('dwcp_host_convicted', '1 for a host that provably lied.', ({ convictedOf }) =>
    Number(convictedOf !== null),
  );
  addHostGauge(
    'dwcp_host_suspicion',
    'Suspicion score, halved every ten minutes.',
    (each) => each.suspicion,
  );
  addHostGauge(
    'dwcp_host_quarantined',
    '1 while this host refuses to migrate VMs to that host.',
    ({ isQuarantined }) => Number(isQuarantined),
  );
}
