import { actorsBench } from './actors.ts';
import { failoverBench } from './consensus/failover.ts';
import { pbftBench } from './consensus/pbft.ts';
import { quorumBench } from './consensus/quorum.ts';
import { raftBench } from './consensus/raft.ts';
import { readsBench } from './consensus/reads.ts';
import { dirtyTrackingBench } from './dirty-tracking.ts';
import { diskMigrationBench } from './disk/disk-migration.ts';
import type { Bench } from './document.ts';
import { askBench } from './embedder/ask.ts';
import { streamsBench } from './embedder/streams.ts';
import { encodingBench } from './encoding.ts';
import { enduranceBench } from './endurance/endurance.ts';
import { fleetBench } from './fleet/fleet.ts';
import { stateSyncBench } from './fleet/state-sync.ts';
import { headlineBench } from './headline/headline.ts';
import { labBench } from './lab/ceiling.ts';
import { libvirtBench } from './libvirt/bench.ts';
import { libvirtDomainsBench } from './libvirt/domains-bench.ts';
import { modeSwitchBench } from './link/mode-switch.ts';
import { transportBench } from './link/transport.ts';
import { migrationBench } from './migration/migration.ts';
import { resumeBench } from './migration/resume.ts';
import { evacuateBench } from './placement/evacuate.ts';
import { forecastBench } from './placement/forecast.ts';
import { placementBench } from './placement/placement.ts';
import { rdmaBench } from './rdma.ts';
import { simBench } from './sim.ts';
import { sizeBench } from './size/size.ts';
import { wanMigrationBench } from './wan/migration.ts';
import { pageBench } from './web-ui/page.ts';

/** The benches, by the name that `dwcp bench NAME` takes. */
export const benches: ReadonlyMap<string, Bench> = new Map(
  [
    actorsBench,
    askBench,
    dirtyTrackingBench,
    diskMigrationBench,
    encodingBench,
    enduranceBench,
    evacuateBench,
    failoverBench,
    fleetBench,
    forecastBench,
    headlineBench,
    labBench,
    libvirtBench,
    libvirtDomainsBench,
    migrationBench,
    modeSwitchBench,
    pageBench,
    pbftBench,
    quorumBench,
    placementBench,
    raftBench,
    rdmaBench,
    readsBench,
    resumeBench,
    simBench,
    sizeBench,
    stateSyncBench,
    streamsBench,
    transportBench,
    wanMigrationBench,
  ].map((bench) => [bench.name, bench]),
);
