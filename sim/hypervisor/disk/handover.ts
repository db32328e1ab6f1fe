/** What an agent does to a process's shared storage at a handover. */
import type { HandoverStorageControl } from '../../../src/ports/storage-handover.ts';
import { DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import type { GuestProcess } from '../guest-process.ts';
import type { HostGuests } from '../host-guests.ts';

const FLUSH_US = [100, 50_000] as const;

export function simProcessStorage(
  guests: HostGuests,
  processOf: () => GuestProcess,
): HandoverStorageControl {
  const { world, name } = guests.host;
  const refusal = (what: string) => failed<void>(new DwcpError('ERR_DWCP_STORAGE', what));
  return {
    resolve: (file) => file,
    flush: (files, done) =>
      guests.later(FLUSH_US, () => {
        if (world.buggify('shared storage fails a flush')) return done(refusal('cannot flush'));
        processOf().catchUp();
        for (const { image, access } of processOf().block.nodes)
          if (files.includes(image.path)) access.flush(name);
        done(succeeded(undefined));
      }),
    requireAnswers: (done) => guests.answer(done, () => succeeded(undefined)),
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
