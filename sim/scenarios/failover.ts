/**
 * The `failover` scenario: `operations` at a site whose VMs are protected by leases. Clocks drift,
 * answers come late, guards die, processes will not, and the storage is cut off with the links.
 */
import { drawFeatures, type Feature } from '../operations/features.ts';
import type { Scenario } from '../world/scenario.ts';
import type { World } from '../world/world.ts';
import { operationsScenario } from './operations.ts';

/** Each of these has long sequences of its own, or rules protection out. */
const LEFT_OUT: readonly Feature[] = [
  'pbft',
  'lostDirectories',
  'secondBootstrap',
  'backups',
  'epilogue',
  'fenceDevices',
];

const DRILLS = [
  ...['powerCut', 'hungAgent', 'powerCutOfAllHosts', 'networkOutage', 'upgrade'],
  ...['switchReboot', 'crashInSwitchReboot', 'deadSwitchPort', 'stalledAgent'],
  ...['suspendedOutage', 'powerCutBeforeSuspension', 'otherHostsLeave'],
];

const PROBES = [
  'a VM was claimed for an expired lease',
  'a parked VM was claimed',
  'a parked VM continued from its saved memory',
  'a VM failed over while its memory was saved',
  'the guard killed a VM',
  'a VM would not die',
  'the guard froze a VM',
  'a frozen VM was thawed',
  'a frozen VM was claimed',
  'a frozen VM left the lease',
  'a new agent found a frozen VM',
  'a VM was killed at its second deadline',
  'a write landed after an outage of its storage',
  'held writes were let through',
  "a dead VM's writes were let through",
  'a VM with held writes was claimed',
  'a host reset, to discard held writes',
  'a host reset, because its storage could not be blocked',
  'a boot was refused for the lock of a frozen VM',
  'a VM took over a lock that had expired',
  ...DRILLS.map((drill) => `a protected VM ran again after: ${drill}`),
];

function featuresOf(world: World): ReadonlySet<Feature> {
  const drawn = [...drawFeatures(world)].filter((feature) => !LEFT_OUT.includes(feature));
  return new Set([...drawn, 'sharedDisk', 'protection']);
}

export function failoverScenario(): Scenario<null> {
  return {
    ...operationsScenario({ features: featuresOf }),
    name: 'failover',
    describe: 'protected VMs are parked, frozen, killed and taken over as their leases expire',
    probes: PROBES,
    probeSeedsMin: 100,
  };
}
