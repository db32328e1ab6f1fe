/** Checks that a VM that was stopped stays off until an operator starts it. */
import { SECOND_US, type Site } from '../../operations/site/site.ts';

const LATE_START_US = 60 * SECOND_US;
const REFUSALS: ReadonlySet<string> = new Set([
  'ERR_DWCP_GUEST_STATE',
  'ERR_DWCP_NOT_OWNER',
  'ERR_DWCP_PLACEMENT',
  'ERR_DWCP_LOCAL_DISK',
]);

export function watchStops(site: Site): void {
  const { journal, world } = site;
  const stopped = new Set<string>();
  /** The starts that may still take effect, because they have had no clear answer. */
  const openStarts = new Map<object, { readonly vm: string; readonly untilUs: number }>();
  const lastBootUs = new Map<string, number>();
  const mayStart = (vm: string): boolean =>
    [...openStarts.values()].some((start) => start.vm === vm && world.nowUs < start.untilUs);
  journal.on('asked', (_, { call }) => {
    if (call.command.type !== 'start') return;
    const { vm } = call.command;
    openStarts.set(call, { vm, untilUs: world.nowUs + LATE_START_US });
    stopped.delete(vm);
  });
  journal.on('answered', (_, { call, outcome }) => {
    const { command, beganUs } = call;
    if (outcome.ok || REFUSALS.has(outcome.error.code)) openStarts.delete(call);
    if (command.type !== 'stop' || !outcome.ok || mayStart(command.vm)) return;
    if ((lastBootUs.get(command.vm) ?? 0) < beganUs) stopped.add(command.vm);
  });
  journal.on('maybeLost', (_, { call: { command } }) => {
    if (command.type === 'stop') stopped.delete(command.vm);
  });
  journal.on('virshStart', (_, { start, stage }) => {
    const { vm } = start;
    // A libvirtd that dies never answers.
    if (stage === 'begun') openStarts.set(start, { vm, untilUs: world.nowUs + LATE_START_US });
    else openStarts.delete(start);
    stopped.delete(vm);
  });
  journal.on('booting', (host, { vm }) => {
    lastBootUs.set(vm, world.nowUs);
    if (stopped.has(vm)) world.violate('stops', `${vm} boots on ${host.name} after its stop`);
  });
}
