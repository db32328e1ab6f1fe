/** Spawns the actors that fence dead hosts and test the fence agents, with this host's settings. */

import type { StartNodeOptions } from '../../api.ts';
import { NO_RULES } from '../../ports/placement.ts';
import { NO_FENCING } from '../../ports/vms.ts';
import { hasFencing } from '../../protocols/vms/fence.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { SpawnedPlacement } from '../placement/spawn.ts';
import { fenceMonitorActor } from './fence-monitor.ts';
import { type FencingNews, type FencingParts, fencingActor } from './fencing.ts';
import type { KnowledgeParts } from './knowledge.ts';

interface HostParts extends Pick<KnowledgeParts, 'ports' | 'view'>, Pick<FencingParts, 'warn'> {
  readonly fencing: StartNodeOptions['fencing'];
  readonly placement: SpawnedPlacement;
}

export function spawnFencing(
  host: ActorHost,
  { fencing = {}, ports, placement, view, warn }: HostParts,
  vms: Pick<FencingParts, 'known' | 'failOver' | 'pokeLog' | 'showObstacle'>,
): ActorRef<FencingNews> {
  const { known } = vms;
  const given = Object.entries(fencing).filter(([, value]) => value !== undefined);
  const settings = { ...NO_FENCING, ...Object.fromEntries(given) };
  view.canFailOver = (vm) => {
    if (!hasFencing(settings)) return false;
    const needs = known.needsOf(vm);
    return needs.ok && needs.value.diskHost === null;
  };
  const monitor = settings.monitorMs > 0 && hasFencing(settings) && ports.monitorFence;
  if (monitor) host.spawn(fenceMonitorActor({ known, settings, monitor, view, warn }));
  return host.spawn(
    fencingActor({
      ...vms,
      settings,
      fence: ports.fence,
      priorityOf: (vm) => (placement.rules.get(vm) ?? NO_RULES).priority,
      warn,
    }),
  );
}
