import { actorsBench } from './actors.ts';
import { dirtyTrackingBench } from './dirty-tracking.ts';
import { diskMigrationBench } from './disk/disk-migration.ts';
import type { Bench } from './document.ts';
import { encodingBench } from './encoding.ts';
import { encryptionBench } from './encryption.ts';
import { enduranceBench } from './endurance/endurance.ts';
import { failoverBench } from './failover.ts';
import { fleetBench } from './fleet/fleet.ts';
import { stateSyncBench } from './fleet/state-sync.ts';
import { labBench } from './lab/ceiling.ts';
import { libvirtBench } from './libvirt/bench.ts';
import { migrationBench } from './migration.ts';
import { modeSwitchBench } from './mode-switch.ts';
import { pbftBench } from './pbft.ts';
import { evacuateBench } from './placement/evacuate.ts';
import { forecastBench } from './placement/forecast.ts';
import { placementBench } from './placement/placement.ts';
import { quorumBench } from './quorum.ts';
import { raftBench } from './raft.ts';
import { rdmaBench } from './rdma.ts';
import { readsBench } from './reads.ts';
import { resumeBench } from './resume.ts';
import { simBench } from './sim.ts';
import { transportBench } from './transport.ts';
import { wanMigrationBench } from './wan-migration.ts';

/** By the name that `dwcp bench NAME` takes. */
export const benches: ReadonlyMap<string, Bench> = new Map(
  [
    actorsBench,
    dirtyTrackingBench,
    diskMigrationBench,
    encodingBench,
    encryptionBench,
    enduranceBench,
    evacuateBench,
    failoverBench,
    fleetBench,
    forecastBench,
    labBench,
    libvirtBench,
    migrationBench,
    modeSwitchBench,
    pbftBench,
    quorumBench,
    placementBench,
    raftBench,
    rdmaBench,
    readsBench,
    resumeBench,
    simBench,
    stateSyncBench,
    transportBench,
    wanMigrationBench,
  ].map((bench) => [bench.name, bench]),
);
