/** The `WriteThresholds` port over libvirt's own calls, because QMP commands taint a domain. */
import type { DiskWrites } from '../../ports/libvirt/daemon.ts';
import type { WriteThresholds } from '../../ports/write-watch.ts';
import { succeeded } from '../../util/errors.ts';
import type { Domain } from './domain.ts';

/** libvirtd makes a change wait for a migration's job, so a threshold is set only if `isIdle`. */
export function domainThresholds(domain: Domain, isIdle: () => boolean): WriteThresholds {
  let disks: readonly DiskWrites[] = [];
  return {
    describe: (done) =>
      domain.ask<readonly DiskWrites[]>(
        (libvirt, next) => libvirt.diskWrites(domain.id, next),
        (outcome) => {
          if (outcome.ok) disks = outcome.value;
          done(outcome);
        },
      ),
    set(file, thresholdBytes, done) {
      const target = disks.find((disk) => disk.file === file)?.target;
      if (target === undefined || !isIdle()) return done(succeeded(undefined));
      domain.ask(
        (libvirt, next) => libvirt.setThreshold(domain.id, target, thresholdBytes, next),
        done,
      );
    },
    onExceeded(listener) {
      domain.onThresholdExceeded = listener;
    },
  };
}
