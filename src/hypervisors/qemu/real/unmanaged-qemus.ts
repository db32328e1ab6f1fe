/** Finds the QEMUs that dwcp started, without an agent and without its records. */
import { systemClock } from '../../../system/clock.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { isInGuestScope } from '../../process/control-group.ts';
import { allPids, commandLine } from '../../process/find.ts';
import { openQmp } from '../../vmm/launch.ts';
import type { UnmanagedQemus } from '../guest/power-buttons.ts';

export function unmanagedQemus(): UnmanagedQemus {
  return {
    clock: systemClock(),
    list: () =>
      allPids()
        .filter(isInGuestScope)
        .flatMap(commandLine)
        .flatMap((arg) => /^unix:(\/.*\/qmp),server=on,wait=off$/.exec(arg)?.[1] ?? []),
    connect: (path, done) =>
      completeFromPromise(async () => {
        const qmp = await openQmp({ path, onEvent: () => {}, onClose: () => {} });
        return { execute: qmp.execute.bind(qmp), detach: () => qmp.close() };
      }, done),
  };
}
