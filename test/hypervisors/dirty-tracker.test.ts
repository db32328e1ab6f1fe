/**
 * Covers the back-ends that this machine has. test/rdma/lab-soft-dirty.test.ts covers soft-dirty
 * bits in the lab.
 */
import { dirtyTrackerConformance } from '../conformance/dirty-tracker.ts';

for (const backend of ['pagemap-scan', 'rehash'] as const) dirtyTrackerConformance(backend);
