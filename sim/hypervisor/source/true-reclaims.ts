/**
 * The checker `given-up`: only dwcp can resume a VM that a migration paused, so dwcp must keep
 * retrying while QEMU is unresponsive. The checker `left-throttled`: it gives the VM back at full
 * speed.
 */
import type { Guest } from '../../../src/ports/hypervisor.ts';
import type { Completion, ErrorCode } from '../../../src/util/errors.ts';
import type { SimQemu } from '../qemu/qemu.ts';

const NO_ANSWER: ReadonlySet<ErrorCode> = new Set(['ERR_DWCP_TIMEOUT', 'ERR_DWCP_LIMIT']);

export function checkReclaims<G extends Guest>(guest: G, qemu: SimQemu): G {
  const checked =
    (reclaim: (done: Completion<void>) => void) =>
    (done: Completion<void>): void =>
      reclaim((outcome) => {
        if (!outcome.ok && NO_ANSWER.has(outcome.error.code) && qemu.isAlive && !qemu.runs) {
          const what = `${qemu.vm} stays paused on ${qemu.host}: ${outcome.error.message}`;
          qemu.simHost.world.violate('given-up', what);
        }
        if (qemu.threadThrottle.isOn && qemu.isAlive) {
          qemu.simHost.world.violate('left-throttled', `${qemu.vm} stays slow on ${qemu.host}`);
        }
        done(outcome);
      });
  const open = guest.openOutgoing.bind(guest);
  guest.unfreeze = checked(guest.unfreeze.bind(guest));
  guest.openOutgoing = (options, done) =>
    open(options, (opened) => {
      if (opened.ok) opened.value.abort = checked(opened.value.abort.bind(opened.value));
      done(opened);
    });
  return guest;
}
