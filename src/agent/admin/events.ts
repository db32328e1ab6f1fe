/** The handler of `dwcp events`, and who is recorded as the cause of each request's events. */
import type { admin } from '#wire';
import { actorsByNode, actorsOf } from '../../actors/assembly/node-actors.ts';
import type { DwcpNode } from '../../api/node.ts';
import {
  type ClusterEvent,
  EVENT_KINDS,
  type EventKind,
  FORMAT_6_EVENT_KINDS,
} from '../../ports/events.ts';
import type { MethodName } from './methods.ts';

export interface EventListing {
  readonly events: readonly ClusterEvent[];
  /** Pass it as `after` to get the next events. */
  readonly lastId: number;
  /** False until every host runs a release that keeps the history. */
  readonly isKept: boolean;
  /** False if this host has no quorum, so that it may lack the latest events. */
  readonly isCurrent: boolean;
}

/** Well below the client's time limit for a call. */
const WAIT_MS_MAX = 20_000;
const CATCH_UP_TIMEOUT_MS = 2_000;

/** A migration outlasts its request, so `forwarding.ts` attributes it by its id. */
const EVENT_KINDS_BY_METHOD: Readonly<Partial<Record<MethodName, readonly EventKind[]>>> = {
  adoptDomain: ['adoption', 'definition'],
  startGuest: ['start', 'adoption'],
  releaseGuest: ['stop', 'definition'],
  defineVm: ['stop', 'definition'],
  defineAutostartVm: ['definition'],
  protectVm: ['definition'],
  unprotectVm: ['definition'],
  setVmRules: ['definition'],
  startVm: ['start'],
  stopVm: ['stop'],
  claim: ['claim'],
  suspendFailover: ['failoverSuspension'],
  resumeFailover: ['failoverResumption'],
  setDrained: ['drain', 'restore'],
  changeGroup: ['removal'],
  setSetting: ['setting'],
  unsetSetting: ['setting'],
};

type Subjects = Partial<Record<'vm' | 'guest' | 'name' | 'key' | 'host', string>>;

/** Call the result when the request has been answered. */
export function attributeRequest(
  node: DwcpNode,
  method: MethodName,
  request: Subjects,
  operator: string,
): () => void {
  const subject = request.vm ?? request.guest ?? request.name ?? request.key ?? request.host ?? '';
  const causes = actorsByNode.get(node)?.events.causes;
  const ends = (EVENT_KINDS_BY_METHOD[method] ?? []).map((kind) =>
    causes?.add(kind, subject, { via: 'command', by: operator }),
  );
  return () => {
    for (const end of ends) end?.();
  };
}

/** The command of 0.4.0 fails on a kind that it does not know, and never sets `allKinds`. */
export function kindsKnownTo({ allKinds }: { readonly allKinds: boolean }): readonly EventKind[] {
  return allKinds ? EVENT_KINDS : FORMAT_6_EVENT_KINDS;
}

export async function listEvents(
  node: DwcpNode,
  request: admin.EventsRequest,
): Promise<EventListing> {
  const { vm, after, limit, waitMs } = request;
  const { events, log } = actorsOf(node);
  const query = {
    vm: vm || undefined,
    kinds: kindsKnownTo(request),
    after,
    limit: limit || undefined,
  };
  if (waitMs > 0 && events.lastId <= after) await nextEvent(node, Math.min(waitMs, WAIT_MS_MAX));
  const isCurrent = waitMs > 0 ? node.group().leader !== null : await catchUp(node);
  // The end of the log may yet be replaced, so one who follows gets only what is applied.
  const state = waitMs > 0 ? log.machine : log.lastKnownState();
  const lastId = Math.max(after, state.events.lastId);
  return { events: state.events.list(query), lastId, isKept: state.format.hasEvents, isCurrent };
}

/** So that an answer includes a command that has just ended on another host. False without a quorum. */
export function catchUp(node: DwcpNode): Promise<boolean> {
  const barrier = { type: 'barrier', host: node.id } as const;
  return new Promise((resolve) =>
    actorsOf(node).ownership.propose([barrier], CATCH_UP_TIMEOUT_MS, ({ ok }) => resolve(ok)),
  );
}

function nextEvent(node: DwcpNode, timeoutMs: number): Promise<void> {
  return new Promise((resolve) => {
    const finish = (): void => {
      clearTimeout(timer);
      stopListening();
      resolve();
    };
    const timer = setTimeout(finish, timeoutMs).unref();
    const stopListening = actorsOf(node).events.onAdded(finish);
  });
}
