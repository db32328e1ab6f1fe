/** The checker `failed-resume`: an operator who hears that a resume failed runs the source's copy, so it must be true. */
import type { GuestReference, Hypervisor, IncomingGuest } from '../../../src/ports/hypervisor.ts';
import type { DwcpError, Outcome } from '../../../src/util/errors.ts';
import type { HostGuests } from '../host-guests.ts';

/** A silent QEMU runs a pending `cont` within these looks. */
const LOOKS = 30;
const LOOK_US = [500_000, 500_000] as const;

export function checkResumes(guests: HostGuests, hypervisor: Hypervisor): Hypervisor {
  const prepare = hypervisor.prepareIncoming.bind(hypervisor);
  hypervisor.prepareIncoming = (options, done) =>
    prepare(options, (prepared) => {
      if (prepared.ok) watch(guests, prepared.value);
      done(prepared);
    });
  return hypervisor;
}

function watch(guests: HostGuests, incoming: IncomingGuest): void {
  const resume = incoming.resume.bind(incoming);
  incoming.resume = (done) =>
    resume((resumed) => {
      // `ERR_DWCP_CLOSED` comes from an agent that is stopping, and reaches nobody.
      if (!resumed.ok && resumed.error.code !== 'ERR_DWCP_CLOSED') {
        look(guests, incoming.reference, resumed.error, LOOKS);
      }
      noteFullDisk(guests, incoming.reference, resumed);
      done(resumed);
    });
  const arrivePaused = incoming.arrivePaused?.bind(incoming);
  if (arrivePaused === undefined) return;
  incoming.arrivePaused = (done) =>
    arrivePaused((arrived) => {
      noteFullDisk(guests, incoming.reference, arrived);
      done(arrived);
    });
}

/** The product does not take over a VM that it cannot record. The VM then waits for an operator. */
function noteFullDisk(guests: HostGuests, { name }: GuestReference, taken: Outcome<unknown>): void {
  if (taken.ok || !taken.error.message.includes('ENOSPC')) return;
  guests.world.log.vm(name).lostBecause = 'its destination was full';
}

function look(guests: HostGuests, reference: GuestReference, error: DwcpError, left: number): void {
  const qemu = guests.find(reference);
  if (qemu === null || left === 0) return;
  if (!qemu.isExecuting)
    return guests.later(LOOK_US, () => look(guests, reference, error, left - 1));
  const what = `${qemu.vm} runs on ${qemu.host}, although its resume failed: ${error.message}`;
  guests.host.world.violate('failed-resume', what);
}
