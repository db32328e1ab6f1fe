/** Sends the files of a stopped VM. A helper QEMU opens them as raw disks, in the place of the VM's own. */

import type { Clock } from '../../../ports/clock.ts';
import type { OutgoingMigration, OutgoingOptions } from '../../../ports/hypervisor.ts';
import type { DiskHost } from '../../../ports/vmm/disk-host.ts';
import { EMPTY_LAUNCH } from '../../../ports/vmm/launch-data.ts';
import type { Completion } from '../../../util/errors.ts';
import { PAGE_BYTES } from '../../../util/pages.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { GuestDisks } from '../../vmm/disks/guest-disks.ts';
import { realProcessDisks } from '../../vmm/disks/images/host.ts';
import { type ImageHost, Qcow2Server } from '../../vmm/disks/images/qcow2-server.ts';

export async function sendFiles(
  host: ImageHost & { readonly disks: DiskHost; readonly clock: Clock },
  name: string,
  options: OutgoingOptions,
  rest: OutgoingMigration,
): Promise<OutgoingMigration> {
  const server = await Qcow2Server.start(host);
  try {
    for (const { nodeName, file } of options.launch.disks.copied)
      await server.openRaw(nodeName, file);
    const sizes = { memoryBytes: PAGE_BYTES, pageBytes: PAGE_BYTES };
    const disks = new GuestDisks({
      monitor: server.monitor,
      process: null,
      clock: host.clock,
      host: host.disks,
      processDisks: realProcessDisks(server.pid, server.runDirectory),
      description: { kind: 'stopped', name, ...sizes, machine: {}, launch: EMPTY_LAUNCH },
    });
    const openRest = (done: Completion<OutgoingMigration>): void =>
      completeFromPromise(async () => endingServer(rest, server), done);
    return await toPromise((done) => disks.openOutgoing(options, openRest, done));
  } catch (error) {
    await server.end();
    throw error;
  }
}

/** The helper's locks would keep the VM from starting. */
function endingServer(rest: OutgoingMigration, server: Qcow2Server): OutgoingMigration {
  const endServerBefore =
    (next: OutgoingMigration['abort']): OutgoingMigration['abort'] =>
    (done) =>
      completeFromPromise(
        () => server.end(),
        () => next(done),
      );
  return Object.assign(rest, {
    abort: endServerBefore(rest.abort.bind(rest)),
    destroySource: endServerBefore(rest.destroySource),
    detach: () => void server.end().catch(() => {}),
  });
}
