/** Spawns the actors that fence dead hosts and test the fence agents, with this host's settings. */

import type { StartNodeOptions } from '../../api.ts';
import { NO_RULES } from '../../ports/placement.ts';
import { NO_FENCING } from '../../ports/vms.ts';
import { hasFencing } from '../../protocols/vms/host-fencer.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { SpawnedPlacement } from '../placement/spawn.ts';
import { fenceMonitorActor } from './fence-monitor.ts';
import { deadHostFencingActor, type FencingDependencies, type FencingMessage } from './fencing.ts';
import type { KnowledgeDependencies } from './knowledge.ts';

interface SpawnFencingDependencies
  extends Pick<KnowledgeDependencies, 'ports' | 'view'>,
    Pick<FencingDependencies, 'warn'> {
  readonly fencing: StartNodeOptions['fencing'];
  readonly placement: SpawnedPlacement;
}

export function spawnFencing(
  host: ActorHost,
  { fencing = {}, ports, placement, view, warn }: SpawnFencingDependencies,
  vms: Pick<FencingDependencies, 'knowledge' | 'failOver' | 'catchUpLog' | 'publishStartBlocker'>,
): ActorRef<FencingMessage> {
  const { knowledge } = vms;
  const definedEntries = Object.entries(fencing).filter(([, value]) => value !== undefined);
  const settings = { ...NO_FENCING, ...Object.fromEntries(definedEntries) };
  view.canFailOver = (vm) => {
    if (!hasFencing(settings)) return false;
    const needs = knowledge.needsOf(vm);
    return needs.ok && needs.value.diskHost === null;
  };
  const monitor = settings.monitorMs > 0 && hasFencing(settings) && ports.checkFenceDevice;
  if (monitor) host.spawn(fenceMonitorActor({ knowledge, settings, monitor, view, warn }));
  return host.spawn(
    deadHostFencingActor({
      ...vms,
      settings,
      fence: ports.fence,
      priorityOf: (vm) => (placement.rules.get(vm) ?? NO_RULES).priority,
      warn,
    }),
  );
}
