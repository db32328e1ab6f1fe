/** Spawns the actors that fence dead hosts and test the fence agents, with this host's settings. */

import type { StartNodeOptions } from '../../api.ts';
import type { Clock } from '../../ports/clock.ts';
import type { EventNote } from '../../ports/events.ts';
import type { Storage } from '../../ports/storage.ts';
import type { Fencing } from '../../ports/vms.ts';
import { FenceDeviceTrust } from '../../protocols/vms/fence-device-trust.ts';
import { HostFencer, hasFencing } from '../../protocols/vms/host-fencer.ts';
import type { FenceProof, HostKnowledge } from '../../protocols/vms/procedure.ts';
import type { Completion, Outcome } from '../../util/errors.ts';
import type { ClusterEvents } from '../events/cluster-events.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { NodeView } from '../view/view.ts';
import { describeDistrust, fenceMonitorActor } from './fence-monitor.ts';
import { deadHostFencingActor, type FencingDependencies, type FencingMessage } from './fencing.ts';
import type { KnowledgeDependencies } from './knowledge.ts';

interface SpawnFencingDependencies
  extends Pick<KnowledgeDependencies, 'clock' | 'ports' | 'view'>,
    Pick<FencingDependencies, 'warn'> {
  readonly fencing: StartNodeOptions['fencing'];
  readonly storage: Storage;
  readonly events: ClusterEvents;
}

export interface SpawnedFencing {
  readonly actor: ActorRef<FencingMessage>;
  /** The time until another host may take the VM over. Null unless its host is overdue. */
  readonly countdownMsOf: (vm: string) => number | null;
}

/** Reports take about this long to spread anyway. */
const FENCING_REPORTS_MAX_AGE_US = 1_000_000;

export function spawnFencing(
  host: ActorHost,
  { clock, events, fencing, ports, storage, view, warn }: SpawnFencingDependencies,
  vms: Pick<
    FencingDependencies,
    'knowledge' | 'leaseExpiry' | 'failOver' | 'catchUpLog' | 'publishStartBlocker'
  > & {
    readonly onFenced: (host: string) => void;
  },
): SpawnedFencing {
  const { knowledge, leaseExpiry } = vms;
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
  const canPeerFence = peerFencingCheck(knowledge, view, clock);
  const canAnyHostFence = (): boolean => hasFencing(settings) || canPeerFence();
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
  const fencer = new HostFencer<Completion<FenceProof>>(knowledge, settings, (name) =>
    trust.objectionTo(name),
  );
  const actor = host.spawn(
    deadHostFencingActor({
      ...vms,
      settings,
      fencer,
      canAnyHostFence,
      publishStartBlocker: (vm, obstacle) => {
        const from = knowledge.log().get(vm)?.owner ?? null;
        events.report({
          kind: 'failover',
          result: 'failed',
          via: 'failover',
          vm,
          from,
          detail: obstacle,
        });
        vms.publishStartBlocker(vm, obstacle);
      },
      fence: (name, done) =>
        ports.fence(name, (outcome) => {
          if (outcome.ok) vms.onFenced(name);
          events.report(fencingNote(knowledge.self, name, outcome));
          done(outcome);
        }),
      warn,
    }),
  );
  const countdownMsOf = (vm: string): number | null => {
    if (knowledge.log().suspension.isActive) return null;
    const fencingUs = fencer.countdownUs(knowledge.log().get(vm)?.owner ?? '');
    const isFenceable = fencingUs !== null && canAnyHostFence() && knowledge.canFailOver(vm);
    const leftUs = Math.min(
      leaseExpiry.countdownUs(vm) ?? Infinity,
      isFenceable ? fencingUs : Infinity,
    );
    return leftUs === Infinity ? null : Math.ceil(leftUs / 1000);
  };
  return { actor, countdownMsOf };
}

function fencingNote(self: string, host: string, outcome: Outcome<unknown>): EventNote {
  const reason = `it was unreachable from ${self}`;
  const failure = !outcome.ok && ({ result: 'failed', detail: outcome.error.message } as const);
  return { kind: 'fencing', via: 'failover', host, reason, ...failure };
}

/** The answer is kept for a moment, because it is needed for each VM and takes every host's report. */
function peerFencingCheck({ log }: HostKnowledge, view: NodeView, clock: Clock): () => boolean {
  let canFence = false;
  let staleAtUs = 0;
  return () => {
    if (clock.nowUs() < staleAtUs) return canFence;
    staleAtUs = clock.nowUs() + FENCING_REPORTS_MAX_AGE_US;
    const hosts = log().hosts.list();
    canFence = hosts.some(({ host }) => view.hostRecordOf(host)?.fenceableHosts !== undefined);
    return canFence;
  };
}
