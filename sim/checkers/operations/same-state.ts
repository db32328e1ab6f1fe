/**
 * Checks that hosts that have applied the same index of the same era hold the same state. A second
 * bootstrap may create two clusters, and then each host is compared with its own leader.
 */
import type { Site } from '../../operations/site/site.ts';
import type { SimHost } from '../../world/world.ts';

interface ObservedState {
  readonly host: SimHost;
  readonly state: Uint8Array;
}

export function watchStates(site: Site): void {
  const { journal, world } = site;
  const first = new Map<string, ObservedState>();
  /** By host, the states since its data directory was last replaced. */
  const histories = new Map<string, Map<string, ObservedState>>();
  journal.on('directoryReplaced', (host) => histories.delete(host.name));
  journal.on('agentStarted', (host, { node }) => {
    const log = node.log;
    log.entryListeners.push(() => {
      const { appliedIndex, leader } = log.group();
      if (appliedIndex === 0) return;
      const place = `index ${appliedIndex} of era ${log.machine.eraVoting.era.number}`;
      const seen = { host, state: log.machine.encode() };
      histories.set(host.name, (histories.get(host.name) ?? new Map()).set(place, seen));
      if (!first.has(place)) first.set(place, seen);
      const other = (site.isBootstrappedTwice ? histories.get(leader ?? '') : first)?.get(place);
      if (other === undefined || Buffer.compare(other.state, seen.state) === 0) return;
      world.violate(
        'same-state',
        `${host.name} and ${other.host.name} hold different states at ${place}`,
      );
    });
  });
}
