/**
 * dwcp, for host agents that embed it.
 *
 *   await using node = await startNode({ id: 'host-a', listen, peers, dataDir, identity });
 *   const name = await node.adopt(memoryGuest({ name: 'vm1', memoryBytes: 2 ** 30 }));
 *   const receipt = await node.migrate(name, { to: 'host-b' }).done;
 */

import { realParts } from './actors/node/real-parts.ts';
import { startNodeFrom } from './actors/node/start.ts';
import type { DwcpNode, StartNodeOptions } from './api.ts';

export { defineActor } from './actors/embedder/actors/define.ts';
export type * from './api/actors.ts';
export type * from './api/documents.ts';
export type * from './api/streams.ts';
export type {
  DwcpNode,
  GroupChange,
  GroupMember,
  GroupView,
  GuestHandle,
  GuestStatus,
  HostHealth,
  MigrateOptions,
  MigrationProgress,
  MigrationReceipt,
  MigrationSession,
  MigrationStatus,
  MoveCheck,
  NodeEvent,
  PeerStatus,
  QemuBinary,
  StartNodeOptions,
  VmOwner,
} from './api.ts';
export { type LibvirtGuestOptions, libvirtGuest } from './hypervisors/libvirt-guest.ts';
export { type MemoryGuestOptions, memoryGuest } from './hypervisors/memory-guest.ts';
export { type QemuGuestOptions, qemuGuest } from './hypervisors/qemu-guest.ts';
export type { HostRecord } from './ports/group/host-record.ts';
export type {
  PublishOptions,
  SharedState,
  StateName,
  StateProgress,
  StateReceipt,
  StateSummary,
} from './ports/group/shared-state.ts';
export type { FlagRules, FlagStatus, Flags, RolloutOrder } from './ports/rollout.ts';
export { DwcpError, type ErrorCode } from './util/errors.ts';

/**
 * Starts a node on this host. On failure it rejects with a `DwcpError` and leaves nothing running.
 */
export async function startNode(options: StartNodeOptions): Promise<DwcpNode> {
  return startNodeFrom(options, realParts(options));
}
