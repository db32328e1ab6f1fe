/** The steps that park a memory guest, which has no storage. */
import type { MemoryProcess } from '../../ports/memory-process.ts';
import { type Completion, succeeded } from '../../util/errors.ts';
import type { ParkingSteps } from '../process/parking.ts';

/** It needs no record, because a restarted agent resumes every memory guest that it owns. */
export function memoryParkingSteps(
  process: MemoryProcess,
  resume: (done: Completion<void>) => void,
): ParkingSteps {
  const skip = (done: Completion<void>): void => done(succeeded(undefined));
  let mustResume = false;
  return {
    wasParked: false,
    freezeKind: () => (process.isFrozen() ? 'drained' : 'none'),
    pause: (done) =>
      process.isRunning((isRunning) => {
        if (!isRunning.ok) return done(isRunning);
        mustResume ||= isRunning.value;
        process.command('pause', done);
      }),
    release: skip,
    freeze: (done) => process.freeze(done),
    confirm: skip,
    reacquire: (done) => {
      process.thaw();
      skip(done);
    },
    resume: (done) => (mustResume ? resume(done) : skip(done)),
    forget: () => {
      mustResume = false;
    },
  };
}
