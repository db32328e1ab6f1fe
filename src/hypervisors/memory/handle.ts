/** `memoryGuest`. Importing the library does not load its driver; starting a node does. */

import { z } from 'zod';
import type { Guest, GuestHandle } from '../../ports/hypervisor.ts';
import { refuseUnknownOptions } from '../../util/input/options.ts';
import { integerInRange, numberInRange } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { toPromise } from '../../util/promised.ts';

/** A test VM: a process whose workload keeps writing and checking its own memory. */
export interface MemoryGuestOptions {
  readonly name: string;
  /** A multiple of 4096, at least 1 MiB. */
  readonly memoryBytes: number;
  /** Distinct pages written per second, times the page size. Default 0. */
  readonly dirtyBytesPerSec?: number;
  /** The size of the part of memory that the guest keeps rewriting. Default: all of the memory. */
  readonly workingSetBytes?: number;
  /** Share of pages that start as zeros, 0 to 1. Default 0.25. */
  readonly zeroShare?: number;
}

/** Starts a guest process that outlives this one. */
export function memoryGuest(options: MemoryGuestOptions): GuestHandle {
  const {
    name,
    memoryBytes,
    dirtyBytesPerSec = 0,
    workingSetBytes = 0,
    zeroShare = 0.25,
  } = options;
  const flags = [
    ...['--dirty-rate', String(dirtyBytesPerSec), '--working-set', String(workingSetBytes)],
    ...['--zero-permille', String(Math.round(zeroShare * 1000))],
  ];
  return {
    kind: 'memory',
    name,
    memoryBytes,
    check() {
      refuseUnknownOptions(options, ['name', ...Object.keys(optionsSchema.shape)]);
      validateInput(optionsSchema, 'the options', options);
    },
    async open({ dataDir }) {
      const { launchGuestProcess } = await import('./memory-guest.ts');
      const launch = { dataDir, name, sizeBytes: memoryBytes, flags };
      return toPromise<Guest>((done) => launchGuestProcess(launch, done));
    },
  };
}

const amount = integerInRange({ min: 0, max: Number.MAX_SAFE_INTEGER });

const optionsSchema = z.object({
  memoryBytes: integerInRange({
    min: 2 ** 20,
    max: Number.MAX_SAFE_INTEGER,
    multipleOf: PAGE_BYTES,
  }),
  dirtyBytesPerSec: amount.optional(),
  workingSetBytes: amount.optional(),
  zeroShare: numberInRange({ min: 0, max: 1 }).optional(),
});
