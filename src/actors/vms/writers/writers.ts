/** Builds the search for writers and their watch. */
import { isLoopback } from '../../../hypervisors/vmm/host/addresses.ts';
import type { HostPort } from '../../../ports/transport.ts';
import type { ProcessInspector } from '../../../ports/writers.ts';
import { type Completion, succeeded } from '../../../util/errors.ts';
import { Shelf, type ShelfDependencies } from '../../consensus/shelf.ts';
import type { ActorHost } from '../../host/system.ts';
import { LocalWriters } from './local.ts';
import { WriterFinder, type WriterFinderDependencies } from './search.ts';
import { WRITER_REPORT_KIND, WriterWatch, type WriterWatchDependencies } from './watch.ts';

type Parts = Pick<WriterWatchDependencies, 'local' | 'reports' | 'processes' | 'isOneMachine'>;
type Dependencies = ShelfDependencies &
  Omit<WriterFinderDependencies & WriterWatchDependencies, keyof Parts> & {
    readonly peers: { readonly own: HostPort | null };
  };

export interface HostWriters {
  readonly finder: WriterFinder;
  /** Null where VMs have no disks. */
  readonly watch: WriterWatch | null;
  /** Drops the report of a host that is powered off. It reports again when it is back. */
  readonly forgetReportOf: (host: string, done: Completion<void>) => void;
}

const NO_PROCESSES: ProcessInspector = {
  list: (_, done) => done(succeeded([])),
  resolve: (_, done) => done(succeeded({})),
};

export function spawnWriters(host: ActorHost, dependencies: Dependencies): HostWriters {
  const { peers, ports } = dependencies;
  const reports = new Shelf(dependencies, WRITER_REPORT_KIND);
  const common = { ...dependencies, reports, processes: ports.processes ?? NO_PROCESSES };
  const parts = { ...common, local: new LocalWriters(common) };
  const isOneMachine = (): boolean => isLoopback(peers.own?.host ?? '');
  return {
    finder: new WriterFinder(parts),
    watch: ports.processes ? new WriterWatch(host, { ...parts, isOneMachine }) : null,
    forgetReportOf: (name, done) =>
      reports.get(name) === null ? done(succeeded(undefined)) : reports.put(name, null, done),
  };
}
