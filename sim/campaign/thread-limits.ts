import type { ResourceLimits } from 'node:worker_threads';

/**
 * Nearly everything that an event makes is garbage by the next event. The larger the space for new objects,
 * the fewer sweeps, and a sweep costs only for the objects that survive.
 */
export const SIMULATION_THREAD_LIMITS: ResourceLimits = { maxYoungGenerationSizeMb: 192 };
