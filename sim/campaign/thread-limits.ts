import type { ResourceLimits } from 'node:worker_threads';

/**
 * Nearly everything that an event allocates is garbage by the next event. A larger young generation
 * means fewer collections, and each costs only as much as the objects that survive.
 */
export const SIMULATION_THREAD_LIMITS: ResourceLimits = { maxYoungGenerationSizeMb: 192 };
