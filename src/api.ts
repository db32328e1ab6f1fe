/** The library's public types. */

export type * from './api/actor-definition.ts';
export type * from './api/actors.ts';
export type * from './api/documents.ts';
export type * from './api/each-vm.ts';
export type * from './api/elections.ts';
export type * from './api/node.ts';
export * from './api/node-options.ts';
export type * from './api/status.ts';
export type * from './api/streams.ts';
export type { ContentCacheCounters, ContentCacheOptions } from './ports/content-cache.ts';
export type { Cipher } from './ports/encryption.ts';
export type { GroupChange, GroupMember, HostHealth } from './ports/group/group.ts';
export type { GroupView } from './ports/group/ownership.ts';
export type { GuestHandle } from './ports/hypervisor.ts';
export type { GuardOptions, Lease } from './ports/lease.ts';
export type { LinkMode } from './ports/link-mode.ts';
export type { MigrateOptions, MoveCheck } from './ports/migration.ts';
export type * from './ports/placement.ts';
export type * from './ports/recovery.ts';
export type * from './ports/shutdown.ts';
export type { DialledAddress } from './ports/transport.ts';
export type { QemuBinary } from './ports/vmm/host.ts';
export type * from './ports/vms.ts';
export type { CallOptions } from './util/pending-calls.ts';
