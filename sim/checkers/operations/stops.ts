/** Checks that a VM that was stopped stays off until an operator starts it. */
import type { Site } from '../../operations/site/site.ts';

const REFUSALS: ReadonlySet<string> = new Set([
  'ERR_DWCP_GUEST_STATE',
  'ERR_DWCP_NOT_OWNER',
  'ERR_DWCP_PLACEMENT',
  'ERR_DWCP_LOCAL_DISK',
]);

export function watchStops(site: Site): void {
  const { journal, world } = site;
  const stopped = new Set<string>();
  /** By VM, the starts that have not succeeded. One whose answer was lost may still take effect. */
  const openStarts = new Map<string, number>();
  const lastBootUs = new Map<string, number>();
  const count = (vm: string, by: number): void =>
    void openStarts.set(vm, (openStarts.get(vm) ?? 0) + by);
  journal.on('asked', (_, { call: { command } }) => {
    if (command.type !== 'start') return;
    count(command.vm, 1);
    stopped.delete(command.vm);
  });
  journal.on('answered', (_, { call: { command, beganUs }, outcome }) => {
    if (command.type === 'start' && (outcome.ok || REFUSALS.has(outcome.error.code)))
      count(command.vm, -1);
    if (command.type !== 'stop' || !outcome.ok || openStarts.get(command.vm)) return;
    if ((lastBootUs.get(command.vm) ?? 0) < beganUs) stopped.add(command.vm);
  });
  journal.on('virshStart', (_, { vm, stage }) => {
    count(vm, stage === 'begun' ? 1 : -1);
    stopped.delete(vm);
  });
  journal.on('booting', (host, { vm }) => {
    lastBootUs.set(vm, world.nowUs);
    if (stopped.has(vm)) world.violate('stops', `${vm} boots on ${host.name} after its stop`);
  });
}
