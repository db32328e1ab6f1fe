/** Spawns the actors that fence dead hosts and test the fence agents, with this host's settings. */

import type { StartNodeOptions } from '../../api.ts';
import { NO_RULES } from '../../ports/placement.ts';
import type { Storage } from '../../ports/storage.ts';
import type { Fencing } from '../../ports/vms.ts';
import { FenceDeviceTrust } from '../../protocols/vms/fence-device-trust.ts';
import { hasFencing } from '../../protocols/vms/host-fencer.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { SpawnedPlacement } from '../placement/spawn.ts';
import { describeDistrust, fenceMonitorActor } from './fence-monitor.ts';
import { deadHostFencingActor, type FencingDependencies, type FencingMessage } from './fencing.ts';
import type { KnowledgeDependencies } from './knowledge.ts';

interface SpawnFencingDependencies
  extends Pick<KnowledgeDependencies, 'ports' | 'view'>,
    Pick<FencingDependencies, 'warn'> {
  readonly fencing: StartNodeOptions['fencing'];
  readonly placement: SpawnedPlacement;
  readonly storage: Storage;
}

export function spawnFencing(
  host: ActorHost,
  { fencing, ports, placement, storage, view, warn }: SpawnFencingDependencies,
  vms: Pick<
    FencingDependencies,
    'knowledge' | 'failOver' | 'catchUpLog' | 'publishStartBlocker'
  > & {
    readonly onFenced: (host: string) => void;
  },
): ActorRef<FencingMessage> {
  const { knowledge } = vms;
  const settings: Required<Fencing> = {
    command: fencing?.command ?? [],
    hosts: fencing?.hosts ?? {},
    get afterMs() {
      return knowledge.settings()['fencing.afterMs'];
    },
    get timeoutMs() {
      return knowledge.settings()['fencing.timeoutMs'];
    },
    get shutdownMs() {
      return knowledge.settings()['fencing.shutdownMs'];
    },
    get monitorMs() {
      return knowledge.settings()['fencing.monitorMs'];
    },
  };
  const canAnyHostFence = (): boolean =>
    hasFencing(settings) ||
    knowledge
      .log()
      .hosts.list()
      .some(({ host }) => view.hostRecordOf(host)?.fenceableHosts !== undefined);
  view.waitsForFencing = (vm) => {
    if (knowledge.isProtected(vm) || !canAnyHostFence()) return false;
    const needs = knowledge.needsOf(vm);
    return needs.ok && needs.value.diskHost === null;
  };
  view.canFailOver = (vm) => knowledge.isProtected(vm) || view.waitsForFencing(vm);
  const { checkFenceDevice: check } = ports;
  const testedHosts = check
    ? Object.keys(settings.hosts).filter((name) => name !== knowledge.self)
    : [];
  const facts = { ...knowledge, hostRecordOf: (name: string) => view.hostRecordOf(name) };
  const trust = new FenceDeviceTrust(facts, testedHosts, () => settings.monitorMs);
  view.fencingProblems = () =>
    [...trust.distrustReasons].map(([name, reason]) =>
      describeDistrust(knowledge.self, name, reason),
    );
  if (check && testedHosts.length > 0)
    host.spawn(fenceMonitorActor({ knowledge, settings, trust, check, storage, view, warn }));
  return host.spawn(
    deadHostFencingActor({
      ...vms,
      settings,
      view,
      canAnyHostFence,
      fence: (name, done) =>
        ports.fence(name, (outcome) => {
          if (outcome.ok) vms.onFenced(name);
          done(outcome);
        }),
      objectionToDeviceOf: (name) => trust.objectionTo(name),
      priorityOf: (vm) => (placement.rules.get(vm) ?? NO_RULES).priority,
      warn,
    }),
  );
}
