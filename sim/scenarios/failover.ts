/**
 * The `failover` scenario: `operations` at a site whose VMs are protected by leases. Clocks drift,
 * answers come late, guards die, and processes will not.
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

const PROBES = [
  'a VM was claimed for an expired lease',
  'a parked VM was claimed',
  'the guard killed a VM',
  'a VM would not die',
  ...['powerCut', 'hungAgent', 'powerCutOfAllHosts', 'networkOutage', 'upgrade'].map(
    (drill) => `a protected VM ran again after: ${drill}`,
  ),
];

function featuresOf(world: World): ReadonlySet<Feature> {
  const drawn = [...drawFeatures(world)].filter((feature) => !LEFT_OUT.includes(feature));
  return new Set([...drawn, 'sharedDisk', 'protection']);
}

export function failoverScenario(): Scenario<null> {
  return {
    ...operationsScenario({ features: featuresOf }),
    name: 'failover',
    describe: 'protected VMs are parked, killed and taken over as their leases expire',
    probes: PROBES,
    probeSeedsMin: 100,
  };
}
