/** The figures that the headline takes from each run. */
import type { MigrationReceipt } from '../../src/api.ts';
import { sum } from '../statistics.ts';
import type { HostLoad, ThreadLoad } from './host-meter.ts';
import type { Run } from './stage.ts';

export interface Figure {
  readonly unit: 'ms' | 'bytes' | 's/GB';
  /** Null if the run has no such figure. */
  of(run: Run): number | null;
}

export const FIGURES = {
  time: { unit: 'ms', of: (run) => run.wallMs },
  downtime: { unit: 'ms', of: (run) => run.downtimeMs },
  'work lost': { unit: 'ms', of: (run) => run.workLostMs },
  bytes: { unit: 'bytes', of: (run) => run.wireBytes },
  'processor time': { unit: 'ms', of: (run) => cpuMsOf(hostsOf(run)) },
  'time until the first pages arrive': { unit: 'ms', of: (run) => run.firstPagesMs },
  'time until the guests run': { unit: 'ms', of: (run) => run.runningMs },
  'processor time of the source': perGb((run) => run.source.cpuMs),
  'processor time of the destination': perGb((run) => cpuMsOf(run.destinations)),
  'busiest thread': perGb((run) => threadsOf(run)[0]?.cpuMs ?? 0),
  'busiest single thread': perGb((run) => threadsOf(run).find((each) => each.isSingle)?.cpuMs ?? 0),
  'read from storage by the source': fromReceipts('bytes', (receipt) => receipt.indexedBytes),
  'read from storage by the destination': fromReceipts('bytes', (each) => each.referencedBytes),
  'copied from other VMs': fromReceipts('bytes', (receipt) => receipt.sharedBytes),
  throttled: fromReceipts('ms', (receipt) => receipt.throttledMs),
  "an agent's private memory": {
    unit: 'bytes',
    of: (run) =>
      run.receipts.length === 0 ? null : Math.max(...hostsOf(run).map((host) => host.agentBytes)),
  },
} as const satisfies Record<string, Figure>;

export type FigureName = keyof typeof FIGURES;

/** Those of all hosts, the busiest first. */
function threadsOf(run: Run): ThreadLoad[] {
  return hostsOf(run)
    .flatMap(({ threads }) => threads)
    .sort((one, other) => other.cpuMs - one.cpuMs);
}

function hostsOf({ source, destinations }: Run): HostLoad[] {
  return [source, ...destinations];
}

function cpuMsOf(hosts: readonly HostLoad[]): number {
  return sum(hosts.map(({ cpuMs }) => cpuMs));
}

/** Per GB of the guests' memory, which is the same for all sides, whatever they send. */
function perGb(cpuMs: (run: Run) => number): Figure {
  return { unit: 's/GB', of: (run) => cpuMs(run) / 1000 / (run.memoryBytes / 1e9) };
}

function fromReceipts(unit: Figure['unit'], take: (receipt: MigrationReceipt) => number): Figure {
  return { unit, of: ({ receipts }) => (receipts.length === 0 ? null : sum(receipts.map(take))) };
}
