/**
 * Checks that a fencing command is killed soon after its target reconnects. Otherwise it would
 * power off a healthy host.
 */
import type { Site } from '../../operations/site/site.ts';
import type { SimHost } from '../../world/world.ts';

/** Counted in steps of the agent's own time, which does not advance while the agent is paused. */
const POLLS_MAX = 5;
const POLL_INTERVAL_US = 60_000;

export function watchFencingEnds({ journal, world, agents }: Site): void {
  /** The running fencing commands, keyed by host, agent incarnation and target. */
  const running = new Set<string>();
  const keyOf = (host: SimHost, target: string): string =>
    `${host.name} ${host.incarnation} ${target}`;
  const check = (host: SimHost, target: string, left: number): void => {
    if (!running.has(keyOf(host, target)) || !agents.node(host)?.view.links.has(target)) return;
    if (left > 0)
      return void host.after(POLL_INTERVAL_US, 'look', () => check(host, target, left - 1));
    world.violate('fencing-ends', `${host.name} goes on fencing ${target}, which is back`);
  };
  journal.on('fencing', (host, { target, stage }) => {
    if (stage === 'begun') running.add(keyOf(host, target.name));
    else running.delete(keyOf(host, target.name));
  });
  journal.on('event', (host, { event }) => {
    if (event.type !== 'peerUp' || !running.has(keyOf(host, event.peer))) return;
    host.after(POLL_INTERVAL_US, 'look', () => check(host, event.peer, POLLS_MAX));
  });
}
