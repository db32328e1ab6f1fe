/** The public interface of a running node, as `startNode` in `src/index.ts` returns it. */
import type { Observable } from 'rxjs';
import type {
  ClaimReceipt,
  ClaimTerms,
  GuestStatus,
  MigrationProgress,
  MigrationReceipt,
  MigrationStatus,
  NodeEvent,
  PeerStatus,
  VmOwner,
} from './api/status.ts';
import type { ContentCacheCounters } from './ports/content-cache.ts';
import type { GroupChange, GroupMember } from './ports/group/group.ts';
import type { GroupView } from './ports/group/ownership.ts';
import type { SharedState } from './ports/group/shared-state.ts';
import type { GuestHandle } from './ports/hypervisor.ts';
import type { LinkMode } from './ports/link-mode.ts';
import type { MigrateOptions, MoveCheck } from './ports/move.ts';
import type { Placement } from './ports/placement.ts';
import type { Flags } from './ports/rollout.ts';
import type { HostPort } from './ports/transport.ts';
import type { Vms } from './ports/vms.ts';
import type { CallOptions } from './util/open-calls.ts';

export * from './api/node-options.ts';
export type * from './api/status.ts';
export type { ContentCacheCounters, ContentCacheOptions } from './ports/content-cache.ts';
export type { Cipher } from './ports/encryption.ts';
export type { GroupChange, GroupMember, HostHealth } from './ports/group/group.ts';
export type { GroupView } from './ports/group/ownership.ts';
export type { GuestHandle } from './ports/hypervisor.ts';
export type { LinkMode } from './ports/link-mode.ts';
export type { MigrateOptions, MoveCheck } from './ports/move.ts';
export type * from './ports/placement.ts';
export type { QemuBinary } from './ports/qemu/host.ts';
export type * from './ports/vms.ts';
export type { CallOptions } from './util/open-calls.ts';

export interface DwcpNode extends AsyncDisposable {
  readonly id: string;
  readonly address: { readonly controlPort: number; readonly bulkPort: number };
  /** Resolves once the group has a leader, and each peer is connected or says in `problem` why not. */
  ready(options?: CallOptions): Promise<void>;
  /** Starts managing a guest of this host; resolves with its name. */
  adopt(guest: GuestHandle, options?: CallOptions): Promise<string>;
  /** Stops managing a guest, so that another program can. The guest keeps running, and its name becomes free. */
  release(guestName: string): Promise<void>;
  guests(): readonly GuestStatus[];
  peers(): readonly PeerStatus[];
  group(): GroupView;
  /** Bytes by name that one host hands to others. */
  readonly state: SharedState;
  /** The hosts of the group, sorted, as far as this host has applied its log. */
  groupMembers(): readonly GroupMember[];
  /**
   * Changes the group's members or voters; resolves once the change is in force. Rejects with `ERR_DWCP_NO_QUORUM` if
   * the group would lose its majority, and with `ERR_DWCP_GUEST_STATE` if a VM needs the departing host.
   * Under `pbft` the call is this host's consent, and rejects with `ERR_DWCP_CONSENT` while more voters have to give theirs.
   */
  changeGroup(change: GroupChange): Promise<readonly GroupMember[]>;
  /** Joins a group through the listening `address` of any member. The node must have been started with `group.join`. */
  joinGroup(address: HostPort): Promise<readonly GroupMember[]>;
  /** Warnings for the operator: certificates and revocation lists that expire within days. */
  warnings(): readonly string[];
  /** The content cache's counters. Null without a cache. */
  contentCache(): ContentCacheCounters | null;
  /** The owner of every VM in the group, as far as this host has applied the log. */
  owners(): readonly VmOwner[];
  /** Starts a move. An aborted signal or a time-out cancels the move, if that is still possible. */
  migrate(guestName: string, options: MigrateOptions & CallOptions): MigrationSession;
  /** A dry run of `migrate`: rejects with the error that would refuse the move, and changes nothing. */
  checkMove(guestName: string, options: MigrateOptions & CallOptions): Promise<MoveCheck>;
  migrations(): readonly MigrationStatus[];
  cancel(migrationId: string, options?: CallOptions): Promise<void>;
  /**
   * Makes this host the guest's owner in the log, on the operator's word that the old owner is dead or fenced. Rejects with
   * `ERR_DWCP_NOT_OWNER` while the owner answers, and without `from` while the host of an earlier claim is still absent.
   */
  claim(
    guestName: string,
    operator: string,
    options?: ClaimTerms & CallOptions,
  ): Promise<ClaimReceipt>;
  /** One bucket per link, for every migration on it; 0 is unlimited. */
  setMaxBandwidth(peer: string, bytesPerSec: number): void;
  /** Pins a link's mode, or lets the mode follow measurements. Resolves once the setting is durable. */
  setLinkMode(peer: string, policy: LinkMode | 'auto', options?: CallOptions): Promise<void>;
  /**
   * Limits an outgoing migration at once; 0 lifts the limit. Migrations on a link share its
   * bucket, so the lowest of their limits and the link's own counts for all of them.
   */
  setMigrationBandwidth(
    migrationId: string,
    bytesPerSec: number,
    options?: CallOptions,
  ): Promise<void>;
  /** Where VMs could run, and plans that take them there. */
  readonly placement: Placement;
  /** Features that can be switched, and their roll-outs. */
  readonly flags: Flags;
  /** VMs that any host of the group can start by name. */
  readonly vms: Vms;
  readonly events$: Observable<NodeEvent>;
  /**
   * Rereads the identity files. New connections use the new identity. Open connections continue, unless their peer
   * is now revoked. Throws, and changes nothing, when a file is invalid. The revocation files are also reread
   * whenever they change; an error in them is then reported as a `fault` event.
   */
  reloadIdentity(): void;
  /** Pending calls end with `ERR_DWCP_CLOSED`. Guests keep running, and moves continue at the next start. */
  stop(): Promise<void>;
}

export interface MigrationSession {
  readonly id: string;
  readonly progress$: Observable<MigrationProgress>;
  /** Rejects with a coded error; the guest is where receipt or error says. */
  readonly done: Promise<MigrationReceipt>;
  cancel(): void;
}
