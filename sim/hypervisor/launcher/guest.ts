/** A simulated QEMU as an `ArrivingGuest`. */
import type { ArrivingGuest } from '../../../src/ports/qemu/launch.ts';
import { succeeded } from '../../../src/util/errors.ts';
import type { HostGuests } from '../host-guests.ts';
import { SimQemuProcess } from '../qemu/connection.ts';
import type { SimQemu } from '../qemu/qemu.ts';
import { QemuGuestModel } from '../qemu-guest.ts';
import type { QemuProcess } from '../qemu-process.ts';
import { simQemuGuest } from '../source/guest.ts';

export function openSimGuest(guests: HostGuests, qemu: SimQemu): ArrivingGuest {
  if (qemu.block.images.length === 0) return simQemuGuest(guests, qemu);
  const model = new QemuGuestModel(guests, qemu as QemuProcess);
  const process = new SimQemuProcess(guests, qemu);
  const guest: ArrivingGuest = {
    process,
    reference: model.reference,
    description: model.description,
    onExit: (listener) => model.onExit(listener),
    state: (done) => model.state(done),
    workload: (done) => model.workload(done),
    preflight: (options, done) => model.preflight(options, done),
    unfence: (done) => model.unfence(done),
    openOutgoing: (options, done) => model.openOutgoing(options, done),
    kill: (done) => model.kill(done),
    detach: () => {
      model.detach();
      process.detach();
    },
    settle: () => process.notePauseCause('own'),
    arriveHeld: (done) => guests.answer(done, () => succeeded(guest)),
  };
  return guest;
}
