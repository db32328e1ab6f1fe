/** Simulated hosts have no RDMA device. */
import { type BulkRdmaCounters, NO_RDMA_COUNTERS, type RdmaPolicy } from '../../src/ports/rdma.ts';

/** The counters that a link reports on a machine without a device. */
export function withoutDevice(policy: RdmaPolicy, why: string): BulkRdmaCounters {
  if (policy === 'off') {
    return why === '' ? NO_RDMA_COUNTERS : { ...NO_RDMA_COUNTERS, fallbacks: 1, fallback: why };
  }
  return { ...NO_RDMA_COUNTERS, fallbacks: 1, fallback: 'this machine has no RDMA device' };
}
