/** What an agent does to a process's shared storage at a handover. */
import type { HandoverStorageControl } from '../../../src/ports/storage-handover.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import type { GuestProcess } from '../guest-process.ts';
import type { HostGuests } from '../host-guests.ts';
import { holdsDiskLock } from '../qemu/disk-locks.ts';
import { storageOf } from './storage.ts';

const FLUSH_US = [100, 50_000] as const;

export function simProcessStorage(
  guests: HostGuests,
  processOf: () => GuestProcess,
): HandoverStorageControl {
  const { world, name } = guests.host;
  const refusal = (what: string) => failed<void>(new DwcpError('ERR_DWCP_STORAGE', what));
  const succeed = (done: Completion<void>): void => guests.answer(done, () => succeeded(undefined));
  const flush: HandoverStorageControl['flush'] = (files, done) =>
    guests.later(FLUSH_US, () =>
      storageOf(guests.host).hangs.passLink(files, done, () => {
        if (world.buggify('shared storage fails a flush')) return done(refusal('cannot flush'));
        processOf().catchUp();
        for (const { image, access } of processOf().block.nodes)
          if (files.includes(image.path)) access.flush(name);
        done(succeeded(undefined));
      }),
    );
  return {
    // The model has no TPM.
    tpm: {
      requireReleasable: succeed,
      freeze: succeed,
      thaw: succeed,
      relock: succeed,
      kill: succeed,
    },
    parkingRecord: {
      read: () => processOf().parkingProgress,
      write: (progress) => {
        processOf().parkingProgress = progress;
      },
    },
    resolve: (file) => file,
    flush,
    confirmReleased: (done) => {
      const process = processOf();
      if (holdsDiskLock(process)) return guests.answer(done, () => refusal('an image is locked'));
      flush(
        process.block.nodes.map(({ image }) => image.path),
        done,
      );
    },
    requireAnswers: succeed,
    // Far less than in reality, so that a run has time for many migrations.
    cephStaleClientMs: 500,
    hasCephClient: () => processOf().block.nodes.some(({ access }) => access.kind === 'ceph'),
    thawCephClientOnly: (done) => {
      const process = processOf();
      const isRefused = world.buggify("Ceph's threads cannot be traced");
      process.block.isUntraceable = isRefused;
      if (!isRefused && process.isAlive) process.silentSinceUs = null;
      guests.answer(done, () => (isRefused ? refusal('ptrace') : succeeded(undefined)));
    },
  };
}
