/** The public interface of a running node, as `startNode` in `src/index.ts` returns it. */

import type { Observable } from 'rxjs';
import type { ContentCacheCounters } from '../ports/content-cache.ts';
import type { DomainHandle, Domains } from '../ports/domains.ts';
import type { Expiry } from '../ports/expiry.ts';
import type { GroupChange, GroupMember } from '../ports/group/group.ts';
import type { GroupView } from '../ports/group/ownership.ts';
import type { SharedState } from '../ports/group/shared-state.ts';
import type { GuestHandle } from '../ports/hypervisor.ts';
import type { GuardOptions } from '../ports/lease.ts';
import type { LinkMode } from '../ports/link-mode.ts';
import type { MigrateOptions, MoveCheck } from '../ports/migration.ts';
import type { Maintenance, Placement } from '../ports/placement.ts';
import type { ClusterRecovery } from '../ports/recovery.ts';
import type { Flags } from '../ports/rollout.ts';
import type { Settings } from '../ports/settings.ts';
import type { DialledAddress, HostPort } from '../ports/transport.ts';
import type { Vms, WaitingVm } from '../ports/vms.ts';
import type { CallOptions } from '../util/pending-calls.ts';
import type { ActorAddress, ActorHandle, ActorType } from './actors.ts';
import type { Documents, DocumentsOptions, Write } from './documents.ts';
import type { EachVmOptions } from './each-vm.ts';
import type { ElectOptions, Term } from './elections.ts';
import type {
  ClaimReceipt,
  ClaimTerms,
  DifferenceDecision,
  GuestStatus,
  MigrationProgress,
  MigrationReceipt,
  MigrationStatus,
  NodeEvent,
  PeerStatus,
  VmOwner,
} from './status.ts';
import type { Streams } from './streams.ts';

/**
 * dwcp on one host: a member of the cluster that manages this host's VMs. {@link startNode} starts
 * it.
 */
export interface DwcpNode extends AsyncDisposable {
  /** This host's name. */
  readonly id: string;
  /** Backs up the cluster, and recovers from a lost quorum. */
  readonly recovery: ClusterRecovery;
  /** The ports on which this node listens. */
  readonly address: { readonly controlPort: number; readonly bulkPort: number };
  /**
   * Resolves once the cluster has a leader and every peer is connected, reports a `problem`, or
   * has been declared dead.
   */
  ready(options?: CallOptions): Promise<void>;
  /** Starts managing a VM on this host. Resolves with the VM's name. */
  adopt(guest: GuestHandle | DomainHandle, options?: CallOptions): Promise<string>;
  /**
   * Stops managing a VM, so that another program can. The VM keeps running, and its name becomes
   * free. A VM that has a definition keeps its name, and starts on no host, until its process exits,
   * it is adopted again, or it is undefined.
   */
  release(guestName: string): Promise<void>;
  /**
   * Decides about a VM that arrived different. `resume`, on its destination, lets it run as it is.
   * `discardCopy`, on its source, destroys the frozen copy that was kept there.
   */
  resolveDifference(guestName: string, decision: DifferenceDecision): Promise<void>;
  /**
   * Asserts that an unreachable host is powered off. The volumes that its unmanaged processes last
   * wrote to then prevent no start. It does nothing while that host answers.
   */
  confirmHostOff(host: string): Promise<void>;
  /** The VMs on this host. */
  guests(): readonly GuestStatus[];
  /** This host's links to other hosts. */
  peers(): readonly PeerStatus[];
  /** The cluster's leader and voters, as this host sees them. */
  group(): GroupView;
  /**
   * Publishes named byte arrays from this host to other hosts, and reads those that arrived here.
   */
  readonly state: SharedState;
  /** The cluster's hosts, sorted, according to the log entries that this host has applied. */
  groupMembers(): readonly GroupMember[];
  /**
   * Changes the cluster's members or voters, and resolves once the change has taken effect. Rejects
   * with `ERR_DWCP_NO_QUORUM` if the cluster would lose its quorum, and with `ERR_DWCP_GUEST_STATE`
   * if a VM needs the departing host. Under `pbft` the call records this host's consent, and
   * rejects with `ERR_DWCP_CONSENT` until enough other voters have consented too.
   */
  changeGroup(change: GroupChange): Promise<readonly GroupMember[]>;
  /**
   * Joins a cluster through the `address` of any member. The node must have been started
   * with `group.join`.
   */
  joinGroup(address: HostPort): Promise<readonly GroupMember[]>;
  /**
   * Tells this host where a peer is now, after both have changed their addresses. It needs no quorum,
   * and resolves once the address is stored. Without a port, that stays as it is. A peer that is
   * connected keeps its address.
   */
  setPeerAddress(peer: string, address: DialledAddress): Promise<void>;
  /** Warnings for the operator: credentials that expire within 30 days, failing fence agents, VMs that ignore a stop, and VMs whose last writes go unchecked. */
  warnings(): readonly string[];
  /** What this host lacks for running its VMs: libvirt's hook, a mount, or control of a VM's process. */
  hostProblems?(): readonly string[];
  /** The fence devices that this host refuses to use, such as one that calls a running host off. */
  fencingProblems?(): readonly string[];
  /** The hosts whose fence agents failed this host's last test, or are refused by it. */
  failingFenceAgents?(): readonly string[];
  /** The cluster's VMs that should run and do not, by name. */
  waitingVms?(): readonly WaitingVm[];
  /** Whether the log knows of no end of the VM's last run. If so, it may run although no host lists it. */
  mayStillRun?(vm: string): boolean;
  /** Whether a failover, a restart or autostart may boot a VM that is off. */
  mayStartByItself?(vm: string): boolean;
  /** When this host's certificate, the CA's certificate and the CRL expire. */
  expiries(): readonly Expiry[];
  /** The content cache's counters. Null without a cache. */
  contentCache(): ContentCacheCounters | null;
  /** The total time under the data plane's one lock. More cores do not speed up that work. */
  engineLockMs?(): number;
  /**
   * The owner of every VM in the cluster, according to the log entries that this host has applied.
   */
  owners(): readonly VmOwner[];
  /**
   * Starts a migration, wherever the VM is; under PBFT, only of a VM on this host. An aborted signal
   * or a timeout cancels it, if that is still possible. With `ifHeld`, the VM stays on its source
   * unless the term lasts until the switchover.
   */
  migrate(guestName: string, options: MigrateOptions & GuardOptions): MigrationSession;
  /**
   * A dry run of `migrate`: changes nothing, and rejects with the error that would refuse the
   * migration.
   */
  checkMove(guestName: string, options: MigrateOptions & CallOptions): Promise<MoveCheck>;
  /** The running and recent migrations to and from this host. */
  migrations(): readonly MigrationStatus[];
  /** Cancels a migration, if that is still possible. */
  cancel(migrationId: string, options?: CallOptions): Promise<void>;
  /**
   * Lets a held migration switch over; call it on the source. Resolves once the repeated preflight
   * check has passed, and the migration then ends as any other. If it rejects, the migration stays
   * held. It is also held again, with `hold.problem` set, if its link breaks or its rounds do not
   * converge before the VM is paused.
   */
  cutover(migrationId: string, options?: CallOptions): Promise<void>;
  /**
   * Forcibly records this host as the VM's owner. By calling this, the operator asserts that the
   * old owner is dead or powered off. Rejects with `ERR_DWCP_NOT_OWNER` if the owner is still
   * reachable. If the VM was already claimed from a host that is still absent, `from` must name the
   * current owner. A claim that rejects with `ERR_DWCP_NO_QUORUM` may still take effect: repeat it
   * to get its receipt.
   */
  claim(
    guestName: string,
    operator: string,
    options?: ClaimTerms & CallOptions,
  ): Promise<ClaimReceipt>;
  /** Limits the total bandwidth of all migrations on the link to `peer`; 0 is unlimited. */
  setMaxBandwidth(peer: string, bytesPerSec: number): void;
  /**
   * Fixes the mode of the link to `peer`, or with `auto` lets measurements choose it. Resolves once
   * the setting is stored on disk.
   */
  setLinkMode(peer: string, policy: LinkMode | 'auto', options?: CallOptions): Promise<void>;
  /**
   * Limits the bandwidth of an outgoing migration immediately; 0 lifts the limit. All migrations on
   * a link share one token bucket, so the lowest of their limits and the link's limit applies to
   * all.
   */
  setMigrationBandwidth(
    migrationId: string,
    bytesPerSec: number,
    options?: CallOptions,
  ): Promise<void>;
  /** Finds suitable hosts for VMs, and proposes and runs migration plans. */
  readonly placement: Placement;
  /** Drains hosts and reopens them. */
  readonly maintenance: Maintenance;
  /** The settings of the whole cluster. */
  readonly settings: Settings;
  /** Feature flags and their gradual rollouts. */
  readonly flags: Flags;
  /** VM definitions, from which any host of the cluster can start a VM by name. */
  readonly vms: Vms;
  /** libvirt's domains. `adopt(libvirtGuest(...))` makes one a VM of the cluster. */
  readonly domains: Domains;
  /** One of the embedder's actors, on `host` or else on this host. `host` may name a role. */
  actor<Message, Reply = void>(
    type: ActorType<Message, Reply>,
    host?: ActorAddress,
  ): ActorHandle<Message, Reply>;
  /**
   * Runs the embedder's code for each VM that comes to this host, or is here already. Returns a
   * function that ends the registration.
   */
  eachVm(options: EachVmOptions): () => void;
  /** A collection of the embedder's documents in the replicated log. */
  documents<T>(collection: string, options: DocumentsOptions<T>): Documents<T>;
  /**
   * Applies all of these writes or none, in any collections. Resolves with the revision that the
   * written documents now share, or with 0 if it only deleted.
   */
  commit(writes: readonly Write[], options?: GuardOptions): Promise<number>;
  /**
   * Makes this host a candidate for the lease `name`, and runs `callback` once for each term that it
   * wins. A term lasts until its signal is aborted, even if the callback has returned. The promise
   * resolves when the candidacy has ended, by `options.signal` or by `stop`, and never rejects.
   * Throws for invalid arguments, and under PBFT.
   */
  elect(name: string, options: ElectOptions, callback: (term: Term) => unknown): Promise<void>;
  /** Byte streams of any length between hosts. */
  readonly streams: Streams;
  /**
   * Changes of links, VMs, migrations and the cluster, and faults. A subscriber's exception goes to
   * the logger, or else becomes a process warning, and the subscription goes on.
   */
  readonly events$: Observable<NodeEvent>;
  /**
   * Rereads the identity files. New connections use the new identity. Open connections continue, unless their peer
   * is now revoked. Throws, and changes nothing, when a file is invalid. The revocation files are also reread
   * whenever they change; an error in them is then reported as a `fault` event.
   */
  reloadIdentity(): void;
  /**
   * Stops the node. Pending calls reject with `ERR_DWCP_CLOSED`. VMs keep running, and migrations
   * continue at the next start.
   */
  stop(): Promise<void>;
}

/** A migration, as {@link DwcpNode.migrate} returns it. */
export interface MigrationSession {
  readonly id: string;
  readonly progress$: Observable<MigrationProgress>;
  /**
   * Resolves with the receipt, or rejects with a `DwcpError`. Either one says where the VM is now.
   */
  readonly done: Promise<MigrationReceipt>;
  /**
   * Resolves when a held migration has made its copy (`hold.isHolding`), or else with `done`. Rejects
   * if the migration fails before that.
   */
  readonly held: Promise<void>;
  /** See {@link DwcpNode.cutover}. */
  cutover(): Promise<void>;
  cancel(): void;
}
