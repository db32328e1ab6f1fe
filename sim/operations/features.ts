/**
 * Each seed enables a random subset of the features. A run with all of them would test each only
 * shallowly, and would rarely recover.
 */
import type { World } from '../world/world.ts';

/** The share of seeds that have each feature, in percent. */
const SHARES = {
  pbft: 25,
  hostsWithoutVote: 50,
  fencing: 45,
  /** The second host's fencing command always fails. */
  unreachableSwitch: 30,
  /** The hosts fence with devices that they test, and one of these lies at the end. */
  fenceDevices: 35,
  hungStorage: 30,
  rules: 30,
  sharedDisk: 50,
  localDisk: 45,
  sharedRam: 35,
  postcopy: 30,
  throttle: 35,
  migrations: 70,
  restarts: 60,
  plans: 40,
  monitor: 40,
  mistakes: 30,
  outages: 55,
  hangs: 30,
  shutdowns: 15,
  lostDirectories: 25,
  secondBootstrap: 8,
  voterChanges: 35,
  engineChanges: 25,
  failingRecords: 20,
  damagedRecords: 25,
  qemuFaults: 30,
  sabotage: 65,
  holds: 25,
  /** Hosts are drained and rebooted, and a VM has autostart. */
  maintenance: 20,
  /** Hosts announce their shutdowns, and their mounts come up late. */
  reboots: 25,
  evacuatesAtShutdown: 40,
  /** A quorum is permanently lost, and the cluster is recovered by force. */
  disaster: 25,
  /** The run ends with a restored backup. */
  backups: 15,
  /** The QEMU VMs are libvirt's domains. */
  domains: 30,
  /** The cluster's settings adopt the domains, and declare their shared storage. */
  automaticAdoption: 40,
  /** Plain QEMU VMs are released, and keep running outside dwcp. */
  releases: 20,
  /** QEMUs that were started by hand write to the shared disk. */
  strayWriters: 90,
  /** The run ends with long sequences that faults at random do not produce. */
  epilogue: 8,
  /** VMs are protected by leases. Every seed of the scenario `failover` has this. */
  protection: 0,
  /** With `protection`: a second VM uses the shared volume, so that a block of it covers both. */
  secondSharedDisk: 35,
} as const;

export type Feature = keyof typeof SHARES;

/** With these, the log may lack a host's report of its writers, or the cluster that host. */
const LOSING_REPORTS: readonly Feature[] = [
  'pbft',
  'engineChanges',
  'voterChanges',
  'lostDirectories',
  'secondBootstrap',
  'disaster',
];

export function drawFeatures(world: World): ReadonlySet<Feature> {
  const names = Object.keys(SHARES) as Feature[];
  const isDrawn = (name: Feature): boolean =>
    world.random(`feature/${name}`).below(100) < SHARES[name];
  const features = new Set(names.filter(isDrawn));
  // Domains can be adopted only under Raft. They meet PBFT after a change of engine.
  if (features.has('pbft')) features.delete('domains');
  // The site then has no plain QEMU VM.
  if (features.has('domains')) features.delete('releases');
  if (!features.has('sharedDisk') || LOSING_REPORTS.some((name) => features.has(name)))
    features.delete('strayWriters');
  if (!features.has('fencing')) features.delete('fenceDevices');
  return features;
}
