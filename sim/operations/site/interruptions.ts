/** Faults that hold a host up for a while, and leave its VMs alive. */
import type { SimHost } from '../../world/world.ts';
import type { Site } from './site.ts';

export const INTERRUPTIONS = ['restartAgent', 'hang', 'cut', 'stallDisk'] as const;

export type Interruption = (typeof INTERRUPTIONS)[number];

export function interrupt(site: Site, kind: Interruption, host: SimHost, forUs: number): void {
  const { world } = site;
  const endWith = (work: () => void): void =>
    void world.schedule(world.nowUs + forUs, 'fault', host.name, null, work);
  switch (kind) {
    case 'restartAgent':
      return site.machine(host).stopAgent(forUs);
    case 'hang':
      return site.machine(host).hang(forUs);
    case 'cut':
      world.network.cut([host.index], false, 1);
      return endWith(() => world.network.cut([host.index], false, -1));
    case 'stallDisk':
      host.disk.stall(1);
      return endWith(() => host.disk.stall(-1));
  }
}
