/** The node's state for outside readers. Only the node's actors write the view. */

import { Subject } from 'rxjs';
import type {
  GroupView,
  GuestStatus,
  HostHealth,
  MigrationStatus,
  NodeEvent,
  PeerAddress,
  PeerStatus,
  Problem,
} from '../../api.ts';
import type { HostRecord } from '../../ports/group/host-record.ts';
import type { Watchdog } from '../../ports/guard.ts';
import type { GuestNeeds, GuestReference } from '../../ports/hypervisor.ts';
import type { VmPrepareHandlers } from '../../ports/preparations.ts';
import { NO_RDMA_COUNTERS } from '../../ports/rdma.ts';
import type { ShutdownStage } from '../../ports/shutdown.ts';
import type { BulkLink } from '../../ports/transport.ts';
import { cipherName } from '../../protocols/link/encryption.ts';
import type { ModePolicy } from '../../protocols/link/mode-governor.ts';
import type { NetworkPath } from '../../protocols/link/network-path.ts';
import type { VmFacts } from '../../protocols/placement/cluster.ts';
import { DEFAULT_SETTINGS, type SettingValues } from '../../protocols/settings/table.ts';
import { DwcpError, type ErrorCode, type Outcome } from '../../util/errors.ts';
import { formatAddress } from '../../util/input/address.ts';
import { migrationIdOfAttempt } from '../ids.ts';
import { transportOf } from '../link/rdma.ts';
import type { LinkModeStatus } from '../link/reports.ts';
import { Causes } from './causes.ts';
import { MigrationFlagTracker } from './migration-flag-tracker.ts';
import { LocalVmProblems } from './vm-problems.ts';

/** In these phases of an outgoing migration, the VM may already belong to the destination. */
const PHASES_AFTER_FREEZE: ReadonlySet<MigrationStatus['phase']> = new Set([
  'committing',
  'postcopy',
  'verifying',
  'outcomeUnknown',
]);

/** How many finished migrations `migrations()` still lists. */
const MIGRATIONS_KEPT_MAX = 256;
const FINAL_PHASES: ReadonlySet<string> = new Set(['completed', 'failed', 'cancelled']);

/** A migration whose outcome is unknown is unfinished too: its VM waits, frozen. */
export function isUnfinished({ phase }: Pick<MigrationStatus, 'phase'>): boolean {
  return !FINAL_PHASES.has(phase);
}

export const NO_PREPARATIONS: VmPrepareHandlers = {
  isPreparationNeeded: () => false,
  prepare: () => () => {},
};

export class NodeView {
  readonly guests: Map<string, GuestStatus> = new Map();
  readonly processByVm: Map<string, GuestReference> = new Map();
  /** For each guest, the machine facts that a destination must match. */
  readonly machineFactsByVm: Map<string, Readonly<Record<string, string>>> = new Map();
  /**
   * For each VM whose hypervisor reports them, the CPU features that it needs and what blocks its
   * migration.
   */
  readonly needsByVm: Map<string, GuestNeeds> = new Map();
  /**
   * The pid of each VM, by name, whose process may be running but has not answered since this agent
   * started.
   */
  readonly unresponsivePidByVm: Map<string, number> = new Map();
  /** The VMs that are starting here. Only one whose process is slow to start has a pid. */
  readonly startingVms: Map<string, { pid: number | null; readonly facts: VmFacts }> = new Map();
  /**
   * VMs whose process exited during an outgoing migration. They count as off only once that
   * migration has ended too.
   */
  readonly vmsExitedInMigration: Set<string> = new Set();
  /** The stopped VMs that are migrating from or to this host. They are not among `guests`. */
  readonly heldStoppedVms: Set<string> = new Set();
  /** The outgoing migrations that this agent took over from its previous run. */
  readonly recoveredMigrationIds: Set<string> = new Set();
  /** Whether `guests` and `migrations` list all that this agent took over from its previous run. */
  hasListedRecoveredVms: () => boolean = () => true;
  readonly links: Map<string, BulkLink> = new Map();
  /** For each peer whose link is down or cannot transfer VM memory, the error that says why. */
  readonly linkProblemByPeer: Map<string, DwcpError> = new Map();
  readonly networkPathByPeer: Map<string, () => NetworkPath | null> = new Map();
  /** The effective bandwidth limit of each link, in bytes per second; 0 is unlimited. */
  readonly bandwidthLimitByPeer: Map<string, number> = new Map();
  /** The mode that each peer's link last reported. A link with no entry is in its initial mode. */
  readonly linkModeByPeer: Map<string, LinkModeStatus> = new Map();
  readonly migrations: Map<string, MigrationStatus> = new Map();
  readonly causes: Causes = new Causes();
  readonly flags: MigrationFlagTracker = new MigrationFlagTracker();
  /** The health of suspect and dead hosts. All other hosts are alive. */
  readonly unhealthyHosts: Map<string, HostHealth> = new Map();
  /** Returns the latest status record that a host published about itself, or null if none came. */
  hostRecordOf: (host: string) => HostRecord | null = () => null;
  /** The cluster's settings as they are now, with this host's overrides. */
  settings: () => SettingValues = () => DEFAULT_SETTINGS;
  /** What this host's report says about its configuration. */
  configuration: Pick<HostRecord, 'settingOverrides' | 'fenceableHosts'> = {};
  /** Whether a host is closed for maintenance. */
  isDrained: (host: string) => boolean = () => false;
  /** Whether fencing or its protection would restart the VM elsewhere if this host died. */
  canFailOver: (vm: string) => boolean = () => false;
  /** Whether the VM can fail over, but only by fencing. */
  waitsForFencing: (vm: string) => boolean = () => false;
  /** The last answer of this host's guard. Null until a VM here has needed it. */
  guard: Outcome<Watchdog> | null = null;
  /** The shared disk beside which a VM's UEFI variables must move, so that it can be protected. */
  nvramNeighborOf: (vm: string) => string | undefined = () => undefined;
  /** Whether a VM that was restored from a parked VM's memory may continue. */
  mayRestoredVmRun: (vm: string, epoch: number) => boolean = () => false;
  /** Whether a VM that went down with this host during its switchover should boot again. */
  shouldBootLostArrival: (vm: string, epoch: number) => boolean = () => false;
  /** What the embedder does before a VM may run here. */
  embedderPreparations: VmPrepareHandlers = NO_PREPARATIONS;
  /** How far this host's own shutdown has come. Null unless it has begun. */
  shutdownStage: ShutdownStage | null = null;
  /** Called for a change that other hosts must learn at once from this host's report. */
  onReportChanged: () => void = () => {};
  readonly problems: LocalVmProblems = new LocalVmProblems(() => this.onReportChanged());
  /** Why each VM that this host is restarting has not started. */
  restartErrorByVm: ReadonlyMap<string, DwcpError> = new Map();
  /** The failure of the last test of each host's fence agent. */
  readonly fenceWarningByHost: Map<string, string> = new Map();
  /** The hosts whose fence agents failed their last test, or are distrusted. */
  failingFenceAgents: () => readonly string[] = () => [];
  /** A sentence for each fence device that this host distrusts. */
  fencingProblems: () => readonly string[] = () => [];
  /** Whether this host's own credentials will have expired by then, so that no peer can connect. */
  credentialsExpireWithin: (ms: number) => boolean = () => false;
  readonly events$: Subject<NodeEvent> = new Subject();
  readonly #progressByMigration = new Map<string, Subject<MigrationStatus>>();
  readonly #shownGuests = new Map<string, GuestStatus>();
  #leader: string | null = null;

  setGuestStatus(status: GuestStatus): void {
    this.guests.set(status.name, status);
    this.problems.set(status.name, 'outcomeUnknown', status.state === 'outcomeUnknown');
    this.#showGuest(status.name);
  }

  /** The VMs as users see them, which agrees with the `guest` events. */
  currentGuests(): readonly GuestStatus[] {
    return [...this.#shownGuests.values()];
  }

  /**
   * A VM's state is polled, and would say `running` while its destination already runs it. An event
   * is emitted only if its state, migration, epoch or pid changed; subscribers must poll for workload
   * and memory figures.
   */
  #showGuest(name: string): void {
    const polled = this.guests.get(name);
    if (polled === undefined) return;
    const isFrozen = polled.state === 'running' && this.isFrozenByMigration(name);
    const status: GuestStatus = isFrozen ? { ...polled, state: 'fenced' } : polled;
    const before = this.#shownGuests.get(name);
    this.#shownGuests.set(name, status);
    const isUnchanged =
      before?.state === status.state &&
      before.migrationId === status.migrationId &&
      before.epoch === status.epoch &&
      before.pid === status.pid;
    if (!isUnchanged) this.events$.next({ type: 'guest', guest: name, status });
  }

  isFrozenByMigration(vm: string): boolean {
    return [...this.migrations.values()].some(
      ({ guest, side, phase }) =>
        guest === vm && side === 'source' && PHASES_AFTER_FREEZE.has(phase),
    );
  }

  removeGuest(guest: string): void {
    this.needsByVm.delete(guest);
    this.problems.set(guest, 'outcomeUnknown', false);
    this.#shownGuests.delete(guest);
    if (this.guests.delete(guest)) this.events$.next({ type: 'guest', guest, status: null });
  }

  setMemberHealth(host: string, health: HostHealth): void {
    if (health === 'alive') this.unhealthyHosts.delete(host);
    else this.unhealthyHosts.set(host, health);
    this.events$.next({ type: 'member', host, health });
  }

  /** Forgets the health of hosts that left the cluster. */
  pruneHostHealth(hosts: readonly string[]): void {
    for (const host of this.unhealthyHosts.keys())
      if (!hosts.includes(host)) this.unhealthyHosts.delete(host);
  }

  setLeader({ leader, term }: GroupView): void {
    if (this.#leader === leader) return;
    this.#leader = leader;
    this.events$.next({ type: 'leader', leader, term });
  }

  announceShutdown(stage: ShutdownStage): void {
    if (this.shutdownStage === stage) return;
    this.shutdownStage = stage;
    this.onReportChanged();
  }

  /** `pid` is null once the process has answered or exited. */
  setUnresponsive(vm: string, pid: number | null): void {
    if (pid === null) this.unresponsivePidByVm.delete(vm);
    else this.unresponsivePidByVm.set(vm, pid);
    this.problems.set(vm, 'unresponsive', pid !== null);
  }

  /** Whether the VM or its frozen copy here waits for a decision, because a migration found a difference. */
  hasDifference(vm: string): boolean {
    return this.problems.has(vm, 'arrivedDifferent') || this.isKeptCopy(vm);
  }

  /** Why the link to `peer`, although it is up, cannot carry memory or streams. Otherwise null. */
  dataProblemOf(peer: string): DwcpError | null {
    return this.links.has(peer) ? (this.linkProblemByPeer.get(peer) ?? null) : null;
  }

  /** Whether this host's process of the VM is a source's frozen copy, which never runs again. */
  isKeptCopy(vm: string): boolean {
    return this.problems.has(vm, 'keptCopy');
  }

  unfinishedMigrations(): readonly MigrationStatus[] {
    return [...this.migrations.values()].filter(isUnfinished);
  }

  /** Whether the migration waits for a cutover, even if its copy is not current yet. */
  isHeld(migrationId: string): boolean {
    return this.migrations.get(migrationIdOfAttempt(migrationId))?.hold?.isCuttingOver === false;
  }

  /** Whether the migration is held and has made its copy, so that it hardly needs its link. */
  isHolding(migrationId: string): boolean {
    return this.migrations.get(migrationIdOfAttempt(migrationId))?.hold?.isHolding === true;
  }

  /** The stream of one migration's status; completes with the migration. */
  progressOf(migrationId: string): Subject<MigrationStatus> {
    let subject = this.#progressByMigration.get(migrationId);
    if (subject === undefined) {
      subject = new Subject();
      this.#progressByMigration.set(migrationId, subject);
    }
    return subject;
  }

  publish(status: MigrationStatus): void {
    this.migrations.delete(status.migrationId);
    this.migrations.set(status.migrationId, status);
    for (const id of this.migrations.keys()) {
      if (this.migrations.size <= MIGRATIONS_KEPT_MAX) break;
      const isOpen =
        this.#progressByMigration.has(id) || this.migrations.get(id)?.isWaiting || this.isHeld(id);
      if (!isOpen) this.migrations.delete(id);
    }
    // After a completed migration the source's copy does not run again, and is about to be removed.
    if (status.phase !== 'completed') this.#showGuest(status.guest);
    this.#progressByMigration.get(status.migrationId)?.next(status);
    this.events$.next({ type: 'migration', status });
  }

  /** Completes every stream when the node stops. */
  close(): void {
    for (const migrationId of [...this.#progressByMigration.keys()])
      this.completeMigrationProgress(migrationId);
    this.events$.complete();
  }

  completeMigrationProgress(migrationId: string): void {
    this.#progressByMigration.get(migrationId)?.complete();
    this.#progressByMigration.delete(migrationId);
  }
}

/** Says which network a migration would use, if there is a choice. */
export function networkPathNotes(view: NodeView, peer: string): readonly string[] {
  const { migrationNetwork, migrationAddress } = migrationPathTo(view, peer);
  if (migrationNetwork !== null)
    return [`it would use the migration network ${migrationNetwork}, to ${migrationAddress}`];
  if (view.settings()['migrations.network'] === 'off') return [];
  return [`it would use the ordinary addresses, because migrations.network is off on ${peer}`];
}

function migrationPathTo(
  view: NodeView,
  peer: string,
): Pick<PeerStatus, 'migrationNetwork' | 'migrationAddress'> {
  const path = view.networkPathByPeer.get(peer)?.();
  return path?.type === 'migration'
    ? { migrationNetwork: path.network, migrationAddress: formatAddress(path.peer) }
    : { migrationNetwork: null, migrationAddress: null };
}

export function peerStatus(
  view: NodeView,
  peer: PeerAddress,
  requestedPolicy: ModePolicy,
): PeerStatus {
  const { id } = peer;
  const modeStatus = view.linkModeByPeer.get(id);
  const bulk = view.links.get(id);
  const counters = bulk?.counters();
  const congestionControls = new Set(bulk?.lanes().lanes.map((lane) => lane.congestionControl));
  const problem = view.linkProblemByPeer.get(id);
  return {
    id,
    address: formatAddress(peer),
    ...migrationPathTo(view, id),
    connected: counters !== undefined,
    streams: counters?.streams ?? 0,
    mode: modeStatus?.mode ?? (requestedPolicy === 'auto' ? 'datacenter' : requestedPolicy),
    modePolicy: modeStatus?.policy ?? requestedPolicy,
    modeChange: modeStatus?.change ?? null,
    encryption: counters === undefined ? null : cipherName(counters.keyBits),
    ...transportOf(counters),
    rdma: counters?.rdma ?? NO_RDMA_COUNTERS,
    congestionControl: congestionControls.size === 0 ? null : [...congestionControls].join(', '),
    maxBandwidth: view.bandwidthLimitByPeer.get(id) ?? 0,
    wireBytesSent: counters?.wireBytesSent ?? 0,
    wireBytesReceived: counters?.wireBytesReceived ?? 0,
    chunksReinjected: counters?.chunksReinjected ?? 0,
    chunksCorrupt: counters?.chunksCorrupt ?? 0,
    framesForged: counters?.framesForged ?? 0,
    framesReplayed: counters?.framesReplayed ?? 0,
    problem: toProblem(problem ?? null),
  };
}

export function toProblem(error: DwcpError): Problem;
export function toProblem(error: DwcpError | null): Problem | null;
export function toProblem(error: DwcpError | null): Problem | null {
  return error && { code: error.code, message: error.message, hint: error.hint };
}

export function errorOf({ code, message, hint }: Problem): DwcpError {
  return new DwcpError(code as ErrorCode, message, hint === null ? {} : { hint });
}
