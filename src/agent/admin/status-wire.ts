/** Converts an agent's status between the node's types and the admin service's messages. */
import { type admin, dwcp } from '#wire';
import {
  defaultMessage,
  type Encodable,
  emptyAsNull,
  narrowToUnions,
  omitEmpty,
} from '../../actors/admin-wire/messages.ts';
import {
  migrationFromWire,
  migrationToWire,
  problemFromWire,
} from '../../actors/admin-wire/migration-wire.ts';
import type {
  ContentCacheCounters,
  GroupView,
  GuestStatus,
  LinkModeChange,
  MigrationStatus,
  PeerStatus,
  VmOwner,
} from '../../api.ts';
import type { FailoverSuspension } from '../../ports/failover-suspension.ts';
import { LINK_MODES, type LinkMode } from '../../ports/link-mode.ts';
import type { DirtyTrackingBackend } from '../../ports/memory.ts';
import type { BulkRdmaCounters } from '../../ports/rdma.ts';
import type { Setting } from '../../ports/settings.ts';
import type { VmSurvival } from '../../ports/vms.ts';
import type { Health } from '../health.ts';
import type { VmProblem } from '../vm-problems.ts';
import { groupFromWire } from './group-wire.ts';

/** The response of the `Status` call. */
export interface AgentStatus {
  readonly node: string;
  readonly controlPort: number;
  readonly bulkPort: number;
  readonly uptimeMs: number;
  readonly guests: readonly GuestStatus[];
  readonly peers: readonly PeerStatus[];
  readonly group: GroupView;
  readonly owners: readonly VmOwner[];
  /** Null when the agent has no content cache. */
  readonly contentCache: ContentCacheCounters | null;
  /** The dirty-page tracking method that this host uses for built-in test VMs. */
  readonly dirtyTracking: DirtyTrackingBackend;
  /** Sentences about problems that an operator must fix soon. */
  readonly warnings: readonly string[];
  /** The number of queued migrations. */
  readonly waitingMoves: number;
  /** The migrations from and to this host that wait for their cutover, or are in it. */
  readonly heldMigrations: readonly MigrationStatus[];
  readonly health: Health;
  /** The cluster's settings that some host overrides. */
  readonly overriddenSettings: readonly Setting[];
  readonly vmProblems: readonly VmProblem[];
  /** For each VM of the cluster that has an owner. */
  readonly survival: readonly VmSurvival[];
  /** Null unless failover is suspended. */
  readonly suspension: FailoverSuspension | null;
}

export function statusToWire({
  overriddenSettings,
  survival,
  suspension,
  ...status
}: AgentStatus): Encodable<admin.Status> {
  return {
    ...status,
    heldMigrations: status.heldMigrations.map(migrationToWire),
    overriddenSettingsJson: JSON.stringify(overriddenSettings),
    survivalJson: JSON.stringify(survival),
    suspensionJson: suspension === null ? '' : JSON.stringify(suspension),
  };
}

export function statusFromWire({
  overriddenSettingsJson,
  survivalJson,
  suspensionJson,
  ...wire
}: admin.Status): AgentStatus {
  return {
    ...wire,
    overriddenSettings: JSON.parse(overriddenSettingsJson || '[]'),
    survival: JSON.parse(survivalJson || '[]'),
    suspension: JSON.parse(suspensionJson || 'null'),
    health: wire.health ?? defaultMessage(dwcp.AdminHealth),
    vmProblems: narrowToUnions(wire.vmProblems),
    guests: wire.guests.map(guestFromWire),
    peers: wire.peers.map(peerFromWire),
    group: groupFromWire(wire.group ?? defaultMessage(dwcp.AdminGroup)),
    owners: wire.owners.map((owner) => emptyAsNull(owner, 'movingTo')),
    dirtyTracking: narrowToUnions(wire.dirtyTracking),
    heldMigrations: wire.heldMigrations.map(migrationFromWire),
  };
}

export function guestFromWire(wire: admin.Guest): GuestStatus {
  const guest = emptyAsNull(wire, 'pageBytes', 'migrationId', 'memory', 'memoryReason');
  return narrowToUnions({
    ...omitEmpty(guest, 'isDomain'),
    kind: wire.kind === 'qemu' ? 'qemu' : 'memory',
  });
}

function peerFromWire(wire: admin.Peer): PeerStatus {
  return narrowToUnions({
    ...emptyAsNull(
      wire,
      'encryption',
      'transport',
      'transportFallback',
      'congestionControl',
      'migrationNetwork',
      'migrationAddress',
    ),
    mode: modeFromWire(wire.mode),
    modePolicy: LINK_MODES.find((mode) => mode === wire.modePolicy) ?? 'auto',
    modeChange: wire.modeChange && modeChangeFromWire(wire.modeChange),
    rdma: rdmaFromWire(wire.rdma ?? defaultMessage(dwcp.AdminRdma), wire.transportFallback),
    problem: problemFromWire(wire.problem),
  });
}

/** The message lacks `fallback`, which JSON output has after `fallbacks`. */
function rdmaFromWire(wire: admin.Rdma, fallback: string): BulkRdmaCounters {
  const fields = Object.entries(wire);
  const leadingFields = fields.slice(0, Object.keys(wire).indexOf('fallbacks') + 1);
  return { ...Object.fromEntries(leadingFields), fallback, ...wire };
}

function modeFromWire(text: string): LinkMode {
  return LINK_MODES.find((mode) => mode === text) ?? 'datacenter';
}

function modeChangeFromWire(wire: admin.ModeChange): LinkModeChange {
  const [from, to] = [modeFromWire(wire.from), modeFromWire(wire.to)];
  return narrowToUnions({ ...emptyAsNull(wire, 'problem'), from, to });
}
