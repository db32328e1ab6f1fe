import { DwcpError } from '../src/util/errors.ts';
import { pbftBench } from './consensus/pbft.ts';
import { raftBench } from './consensus/raft.ts';
import type { Bench } from './document.ts';
import { documentsBench } from './embedding/documents.ts';
import { embeddingBench } from './embedding/embedding.ts';
import { encodingBench } from './encoding.ts';
import { fleetBench } from './fleet/fleet.ts';
import { stateSyncBench } from './fleet/state-sync.ts';
import { headlineBench } from './headline/headline.ts';
import { modeSwitchBench } from './link/mode-switch.ts';
import { transportBench } from './link/transport.ts';
import { forecastBench } from './placement/forecast.ts';
import { placementBench } from './placement/placement.ts';
import { rdmaBench } from './rdma.ts';
import { simBench } from './sim/sim.ts';
import { sizeBench } from './size/size.ts';

/** One benchmark for each system, by the name that `dwcp bench NAME` takes, in the order of a report. */
export const benches: ReadonlyMap<string, Bench> = new Map(
  [
    headlineBench,
    sizeBench,
    transportBench,
    rdmaBench,
    modeSwitchBench,
    encodingBench,
    raftBench,
    pbftBench,
    stateSyncBench,
    fleetBench,
    forecastBench,
    placementBench,
    embeddingBench,
    documentsBench,
    simBench,
  ].map((bench) => [bench.name, bench]),
);

export function benchNamed(name: string): Bench {
  const bench = benches.get(name);
  if (bench !== undefined) return bench;
  throw new DwcpError('ERR_DWCP_USAGE', `no benchmark "${name}"`, {
    hint: `There are: ${[...benches.keys()].join(', ')}.`,
  });
}
