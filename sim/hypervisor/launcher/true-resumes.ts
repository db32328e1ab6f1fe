/**
 * The checker `failed-resume`: after a resume is reported as failed, the destination must not run
 * the VM, because the operator will resume the source's copy.
 */
import type { GuestReference, Hypervisor, IncomingGuest } from '../../../src/ports/hypervisor.ts';
import type { DwcpError, Outcome } from '../../../src/util/errors.ts';
import type { HostGuests } from '../host-guests.ts';

/** Enough polls for an unresponsive QEMU to recover and execute a pending `cont`. */
const POLLS_MAX = 30;
const POLL_INTERVAL_US = [500_000, 500_000] as const;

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
      // `ERR_DWCP_CLOSED` comes from an agent that is stopping, so no operator sees it.
      if (!resumed.ok && resumed.error.code !== 'ERR_DWCP_CLOSED') {
        pollForResume(guests, incoming.reference, resumed.error, POLLS_MAX);
      }
      recordLossOnFullDisk(guests, incoming.reference, resumed);
      done(resumed);
    });
  const { vmm } = incoming;
  if (!vmm) return;
  const arrivePaused = vmm.arrivePaused.bind(vmm);
  vmm.arrivePaused = (done) =>
    arrivePaused((arrived) => {
      recordLossOnFullDisk(guests, incoming.reference, arrived);
      done(arrived);
    });
}

/**
 * Marks the VM as legitimately lost after ENOSPC: dwcp does not take over a VM that it cannot
 * record, so the VM waits for an operator.
 */
function recordLossOnFullDisk(
  guests: HostGuests,
  { name }: GuestReference,
  taken: Outcome<unknown>,
): void {
  if (taken.ok || !taken.error.message.includes('ENOSPC')) return;
  guests.world.log.vm(name).lostBecause = 'its destination was full';
}

function pollForResume(
  guests: HostGuests,
  reference: GuestReference,
  error: DwcpError,
  left: number,
): void {
  const qemu = guests.find(reference);
  if (qemu === null || left === 0) return;
  if (!qemu.isExecuting)
    return guests.later(POLL_INTERVAL_US, () => pollForResume(guests, reference, error, left - 1));
  const what = `${qemu.vm} runs on ${qemu.host}, although its resume failed: ${error.message}`;
  guests.host.world.violate('failed-resume', what);
}
