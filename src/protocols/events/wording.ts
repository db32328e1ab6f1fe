/** An event in words, for the command and the web UI. */

import type { ClusterEvent, EventKind } from '../../ports/events.ts';
import { formatDuration } from '../../util/units.ts';

export interface EventColumns {
  /** The VM or the host. Empty for the whole cluster. */
  readonly subject: string;
  readonly what: string;
  readonly by: string;
  /** The reason, and what changed or went wrong. May be empty. */
  readonly why: string;
}

/** What happened, and what was tried. */
const WORDS_BY_KIND: Readonly<Record<EventKind, readonly [done: string, tried: string]>> = {
  start: ['started', 'start'],
  stop: ['stopped', 'stop'],
  migration: ['migrated', 'migration'],
  failover: ['failed over', 'failover'],
  claim: ['claimed', 'claim'],
  adoption: ['adopted', 'adoption'],
  release: ['released', 'release'],
  definition: ['definition changed', 'change'],
  fencing: ['fenced', 'fencing'],
  drain: ['drained', 'drain'],
  restore: ['restored', 'restore'],
  setting: ['setting changed', 'change'],
  agentStart: ['agent started', 'start'],
  removal: ['removed from the cluster', 'removal'],
  recovery: ['recovered by force', 'recovery'],
  arrival: ['arrived', 'arrival'],
  pause: ['paused', 'pause'],
  resume: ['resumed', 'resume'],
  kill: ['killed', 'kill'],
  quorumLoss: ['quorum was lost', 'quorum'],
  hostDown: ['went down', 'shutdown'],
  hostUp: ['came back', 'return'],
  failoverSuspension: ['failover suspended', 'suspension of failover'],
  failoverResumption: ['failover resumed', 'resumption of failover'],
};

const WORDS_BY_CHANNEL: Readonly<Record<ClusterEvent['via'], string>> = {
  agent: '',
  command: 'command',
  webUi: 'web UI',
  program: 'program',
  plan: 'plan',
  failover: 'failover',
  restart: 'automatic restart',
  guest: 'guest',
  libvirt: 'libvirt',
};

export function eventColumns(event: ClusterEvent): EventColumns {
  // The agent of a later release may know more kinds.
  const [done, tried] = WORDS_BY_KIND[event.kind] ?? [event.kind, event.kind];
  const words =
    event.result === 'done'
      ? [done, placeOf(event), lengthOf(event)]
      : [tried, placeOf(event), event.result];
  return {
    subject: event.vm ?? event.host ?? '',
    what: words.filter(Boolean).join(' '),
    by: actorOf(event),
    why: [event.reason, event.detail].filter(Boolean).join('; '),
  };
}

function placeOf({ vm, host, from }: ClusterEvent): string {
  if (vm === null || host === null) return '';
  return from === null ? `on ${host}` : `${from} -> ${host}`;
}

function lengthOf({ kind, atMs, beganAtMs }: ClusterEvent): string {
  if (kind === 'migration' || beganAtMs === 0 || atMs < beganAtMs) return '';
  return `${kind === 'quorumLoss' ? 'for' : 'after'} ${formatDuration(atMs - beganAtMs)}`;
}

function actorOf({ by, via, planId }: ClusterEvent): string {
  const channel = planId === null ? WORDS_BY_CHANNEL[via] : `plan ${planId}`;
  if (by === null) return channel;
  return via === 'command' || channel === '' ? by : `${by} (${channel})`;
}
