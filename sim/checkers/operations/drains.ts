/** Checks that no start puts a VM on a host that was drained before the command, and still is. */
import type { VmPlace } from '../../../src/ports/vms.ts';
import type { Site } from '../../operations/site/site.ts';

export function watchDrains({ journal, world }: Site): void {
  const drainedUs = new Map<string, number>();
  /** Commands that open a host and have not succeeded. One that failed may still take effect. */
  const reopenings = new Map<string, number>();
  const reopenedUs = new Map<string, number>();
  const count = (host: string, by: number): unknown =>
    reopenings.set(host, (reopenings.get(host) ?? 0) + by);
  journal.on('asked', (_, { call: { command } }) => {
    if (command.type !== 'setDrained' || command.isDrained) return;
    drainedUs.delete(command.host);
    count(command.host, 1);
  });
  journal.on('maybeLost', (_, { call: { command } }) => {
    if (command.type === 'setDrained') drainedUs.delete(command.host);
  });
  journal.on('answered', (_, { call: { command, beganUs }, outcome }) => {
    if (!outcome.ok) return;
    if (command.type === 'setDrained') {
      const { host, isDrained } = command;
      const isCertain = !reopenings.get(host) && (reopenedUs.get(host) ?? -1) < beganUs;
      if (isDrained && isCertain) drainedUs.set(host, world.nowUs);
      if (isDrained) return;
      count(host, -1);
      reopenedUs.set(host, world.nowUs);
    }
    if (command.type !== 'start') return;
    const { vm, host } = outcome.value as VmPlace;
    if ((drainedUs.get(host) ?? beganUs) >= beganUs) return;
    world.violate('drains', `${vm} was started on ${host}, which is drained`);
  });
}
