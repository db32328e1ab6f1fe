/** The cluster's history, as `dwcp events` shows it. */

/** All that a replica of data format 6 can read, and that the command of 0.4.0 can show. */
export const FORMAT_6_EVENT_KINDS = [
  'start',
  'stop',
  'migration',
  'failover',
  'claim',
  'adoption',
  'release',
  'definition',
  'fencing',
  'drain',
  'restore',
  'setting',
  'agentStart',
  'removal',
  'recovery',
  /** The destination of a stopped VM's migration has put the VM in place. */
  'arrival',
] as const;

/** The index is the encoded byte, so only append to these three lists. */
export const EVENT_KINDS = [
  ...FORMAT_6_EVENT_KINDS,
  /** The guest stopped running although nobody had asked for that, and kept its memory. */
  'pause',
  'resume',
  /** A host ended a process of a VM that another host had taken over. Any other end is a `stop`. */
  'kill',
  /** Recorded when the quorum is back. */
  'quorumLoss',
  'hostDown',
  'hostUp',
  'failoverSuspension',
  'failoverResumption',
] as const;

export const EVENT_RESULTS = ['done', 'failed', 'cancelled'] as const;

export const EVENT_CHANNELS = [
  /** dwcp itself, or it is not known who asked. */
  'agent',
  'command',
  'webUi',
  /** The program that embeds dwcp. */
  'program',
  'plan',
  'failover',
  'restart',
  'guest',
  'libvirt',
] as const;

export type EventKind = (typeof EVENT_KINDS)[number];
export type EventResult = (typeof EVENT_RESULTS)[number];

/** Who asked for something, and why. */
export interface Cause {
  /** The name in the operator's certificate. */
  readonly by: string | null;
  readonly via: (typeof EVENT_CHANNELS)[number];
  readonly reason: string | null;
  readonly planId: string | null;
}

/** Something that has happened. It never changes. Each text has at most 255 bytes. */
export interface ClusterEvent extends Cause {
  /** Rises with each event, and is the same on every host. */
  readonly id: number;
  /** Unix time, by the clock of the host that acted. */
  readonly atMs: number;
  readonly kind: EventKind;
  readonly result: EventResult;
  readonly vm: string | null;
  /** The host concerned. For a VM that changes hosts, the new one. */
  readonly host: string | null;
  /** The host that the VM left, or was to leave. */
  readonly from: string | null;
  /** What changed, or what went wrong. */
  readonly detail: string | null;
  /** The VM's ownership epoch afterwards; 0 if none applies. */
  readonly epoch: number;
  readonly migrationId: string | null;
  /** When the migration, pause, outage or suspension that ends with this event began. Otherwise 0. */
  readonly beganAtMs: number;
  /** For a migration: the VM's memory. Otherwise 0. */
  readonly memoryBytes: number;
}

/** What the proposer of a command tells the history, beyond what the command says. */
export interface EventNote extends Partial<Omit<ClusterEvent, 'id'>> {
  /** For an abort: the migration may be tried again, so this is not its result. */
  readonly isSilent?: true;
}

export interface EventQuery {
  readonly vm?: string | undefined;
  readonly kinds?: readonly EventKind[] | undefined;
  /** Only the events with a higher id. */
  readonly after?: number | undefined;
  /** Only the latest so many. */
  readonly limit?: number | undefined;
}
