import type { SimHost } from '../world/world.ts';

const RESTART_US = 200_000;

/** Restarts a host whose program has halted, unless a fault ends that run first. */
export function restartSoon(host: SimHost, boot: () => void): void {
  const { world, name, incarnation } = host;
  world.schedule(world.nowUs + RESTART_US, 'restart', name, null, () => {
    if (host.incarnation !== incarnation || !host.up) return;
    host.crash();
    host.restart();
    boot();
  });
}
