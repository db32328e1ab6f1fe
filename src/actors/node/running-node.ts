/**
 * The implementation of `DwcpNode`. Each call is validated, and then sent to an actor or answered
 * from the `NodeView`.
 */

import { first, interval, merge, type Observable, Subscription, startWith } from 'rxjs';
import type {
  ClaimReceipt,
  ClaimTerms,
  ContentCacheCounters,
  DwcpNode,
  GroupChange,
  GroupMember,
  GroupView,
  GuestHandle,
  GuestStatus,
  Maintenance,
  MigrateOptions,
  MigrationProgress,
  MigrationReceipt,
  MigrationSession,
  MigrationStatus,
  MoveCheck,
  NodeEvent,
  PeerAddress,
  PeerStatus,
  Placement,
  StartNodeOptions,
  VmOwner,
  Vms,
} from '../../api.ts';
import { NODE_DEFAULTS } from '../../api.ts';
import type { Credentials } from '../../identity/credentials.ts';
import { expiriesOf, expiringSoon } from '../../identity/expiry.ts';
import type { Renewal } from '../../identity/online/renewal.ts';
import { watchRevoked } from '../../identity/revocation-watch.ts';
import type { DomainHandle, Domains } from '../../ports/domains.ts';
import type { Expiry } from '../../ports/expiry.ts';
import type { SharedState } from '../../ports/group/shared-state.ts';
import type { Guest } from '../../ports/hypervisor.ts';
import type { Random } from '../../ports/random.ts';
import type { ClusterRecovery } from '../../ports/recovery.ts';
import type { Flags } from '../../ports/rollout.ts';
import type { BulkTransport, HostPort } from '../../ports/transport.ts';
import type { ModePolicy } from '../../protocols/link/mode-governor.ts';
import type { VmOwnership } from '../../protocols/ownership/types.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { accept } from '../../util/input/form.ts';
import { type CallOptions, OpenCalls, whenGivenUp } from '../../util/open-calls.ts';
import { complete } from '../../util/promised.ts';
import type { EmbedderServices } from '../embedder/services.ts';
import type { ListeningPorts } from '../link/spawn.ts';
import { newMigrationId } from '../migration/new-id.ts';
import { maintenanceFacade, PlacementFacade } from '../placement/facade.ts';
import type { LinkForecasts } from '../placement/link-forecasts.ts';
import { domainsFacade, VmsFacade } from '../placement/vms/facade.ts';
import type { NodeFlags } from '../rollout/flags.ts';
import { offerAdminChannel } from './admin-channel.ts';
import { acceptBandwidth, acceptGuestName, acceptMigrateOptions, linkMode } from './limits.ts';
import type { NodeMessage } from './node.ts';
import { notNow } from './operator/commands.ts';
import { endingTogether } from './shared-cgroup.ts';
import type { SpawnedNode } from './spawn.ts';
import type { NodeParts } from './start.ts';
import { peerStatus } from './view.ts';

const WARN_EVERY_MS = 86_400_000;
/** How often `ready()` checks its conditions. It must poll, because not all of them emit events. */
const READY_LOOK_MS = 100;

export class RunningNode implements DwcpNode {
  readonly id: string;
  readonly address: ListeningPorts;
  readonly placement: Placement;
  readonly maintenance: Maintenance;
  readonly flags: Flags;
  readonly recovery: ClusterRecovery;
  readonly vms: Vms;
  readonly domains: Domains;
  readonly state: SharedState;
  readonly actor: DwcpNode['actor'];
  readonly documents: DwcpNode['documents'];
  readonly streams: DwcpNode['streams'];
  readonly events$: Observable<NodeEvent>;
  readonly #options: StartNodeOptions;
  readonly #random: Random;
  readonly #bulk: BulkTransport;
  readonly #credentials: Credentials;
  readonly #sharedGroup: () => string | null;
  #renewal: Renewal | undefined;
  #endWatch: () => void = () => {};
  readonly #node: SpawnedNode;
  readonly #close: () => Promise<void>;
  readonly #calls: OpenCalls = new OpenCalls();
  #stopped: Promise<void> | null = null;

  constructor(
    options: StartNodeOptions,
    parts: NodeParts & {
      readonly credentials: Credentials;
      readonly forecasts: LinkForecasts;
      readonly embedder: EmbedderServices;
    },
    node: SpawnedNode,
    close: () => Promise<void>,
    flags: NodeFlags,
    state: SharedState,
  ) {
    this.state = state;
    this.id = options.id;
    this.address = node.ports;
    this.placement = new PlacementFacade(node, parts.forecasts, this.#calls);
    this.maintenance = maintenanceFacade(node.commands, this.#calls);
    offerAdminChannel(this, node.vms, this.#calls);
    this.vms = new VmsFacade(node.commands, this.#calls);
    this.domains = domainsFacade(node.commands, this.#calls);
    this.events$ = node.view.events$.asObservable();
    this.recovery = node.recovery.face(this.#calls);
    this.flags = flags.face(this.#calls);
    this.#options = options;
    this.#random = parts.random;
    this.#bulk = parts.bulk;
    this.#credentials = parts.credentials;
    this.#sharedGroup = parts.sharedGroup;
    this.#node = node;
    this.#close = () => parts.embedder.stop().then(close);
    const onException = (error: DwcpError): void => {
      options.logger?.error({ err: error }, error.message);
      node.view.events$.next({ type: 'fault', error });
    };
    const embedder = parts.embedder.start({ node: this, calls: this.#calls, onException });
    this.actor = embedder.actor;
    this.documents = embedder.documents;
    this.streams = embedder.streams;
    node.ownership.onChange((vm, now) => {
      const owner = now === null ? null : vmOwner(now);
      node.view.events$.next({ type: 'owner', vm, owner });
    });
  }

  ready(options: CallOptions = {}): Promise<void> {
    const { view, ownership } = this.#node;
    const isTried = ({ id }: PeerAddress): boolean => view.links.has(id) || view.problems.has(id);
    const isReady = (): boolean =>
      ownership.group().leader !== null && this.#options.peers.every(isTried);
    const looking = new Subscription();
    const ready = this.#calls.begin<void>((done) => {
      const news = merge(interval(READY_LOOK_MS), view.events$).pipe(startWith(null));
      looking.add(news.pipe(first(isReady)).subscribe(() => done(succeeded(undefined))));
    }, options);
    return ready.finally(() => looking.unsubscribe());
  }

  adopt(handle: GuestHandle | DomainHandle, options: CallOptions = {}): Promise<string> {
    if ('domain' in handle) {
      const adopt = (done: Completion<void>) =>
        this.#node.commands.adoptDomain(handle.domain, done);
      return this.#calls.begin(adopt, options).then(() => handle.name);
    }
    const { dataDir, qemu, directUnderKvm } = this.#options;
    const managed = this.#node.view.guests.get(handle.name);
    if (managed !== undefined && handle.declareAgain?.({ dataDir, pid: managed.pid }) === true) {
      return Promise.resolve(handle.name);
    }
    const open = (done: Completion<Guest>): void =>
      complete(() => handle.open({ dataDir, qemu, directUnderKvm }), done);
    return this.#calls.begin<string>((done) => {
      const name = acceptGuestName(handle.name);
      handle.check?.();
      this.#node.adoption.adopt({ name, open, adoptsProcess: handle.adoptsProcess === true }, done);
    }, options);
  }

  release(guestName: string): Promise<void> {
    return this.#calls.begin((done) => this.#node.commands.release(guestName, done));
  }

  guests(): readonly GuestStatus[] {
    return [...this.#node.view.guests.values()];
  }

  peers(): readonly PeerStatus[] {
    const mode = this.#options.linkMode ?? NODE_DEFAULTS.linkMode;
    return this.#node.peers.opened().map(({ id }) => peerStatus(this.#node.view, id, mode));
  }

  group(): GroupView {
    return this.#node.ownership.group();
  }

  groupMembers(): readonly GroupMember[] {
    return this.#node.members();
  }

  changeGroup(change: GroupChange): Promise<readonly GroupMember[]> {
    return this.#calls.begin((done) => this.#node.commands.changeGroup(change, done));
  }

  joinGroup(address: HostPort): Promise<readonly GroupMember[]> {
    return this.#calls.begin((done) => this.#node.commands.joinGroup(address, done));
  }

  warnings(): readonly string[] {
    return [
      ...expiringSoon(this.#credentials),
      ...(this.#renewal?.warnings() ?? []),
      ...endingTogether(this.#sharedGroup()),
    ];
  }

  expiries(): readonly Expiry[] {
    return expiriesOf(this.#credentials);
  }

  contentCache(): ContentCacheCounters | null {
    return this.#bulk.contentCache();
  }

  owners(): readonly VmOwner[] {
    return this.#node.ownership.list().map(vmOwner);
  }

  migrate(
    guestName: string,
    { signal, timeoutMs, ...options }: MigrateOptions & CallOptions,
  ): MigrationSession {
    const ids = newMigrationId(this.#random);
    const { migrationId } = ids;
    const { view, commands } = this.#node;
    const progress$: Observable<MigrationProgress> = view.progressOf(migrationId).asObservable();
    const cancel = (): void => void this.cancel(migrationId).catch(() => {});
    const moved = this.#calls.begin<MigrationReceipt>((answer) => {
      commands.migrate(guestName, options, answer, ids);
    });
    const done = cancelled(moved, { signal, timeoutMs }, cancel);
    // A refused migration never starts, so nothing else would complete `progress$`, and its
    // subscribers would hang.
    done.catch(() => view.complete(migrationId));
    const cutover = (): Promise<void> => this.cutover(migrationId);
    return { id: migrationId, progress$, done, held: whenHeld(progress$, done), cutover, cancel };
  }

  checkMove(
    guestName: string,
    { signal, timeoutMs, ...options }: MigrateOptions & CallOptions,
  ): Promise<MoveCheck> {
    const command = (done: Completion<MoveCheck>): NodeMessage => ({
      type: 'dryRun',
      step: 'begin',
      id: newMigrationId(this.#random).migrationId,
      guestName: acceptGuestName(guestName),
      options: acceptMigrateOptions(options),
      linkBytesPerSec: this.#node.placement.rates.expected(options.to),
      done,
    });
    return this.#ask(command, { signal, timeoutMs });
  }

  migrations(): readonly MigrationStatus[] {
    return [...this.#node.view.migrations.values()];
  }

  cancel(migrationId: string, options?: CallOptions): Promise<void> {
    return this.#calls.begin((done) => this.#node.commands.cancel(migrationId, done), options);
  }

  cutover(migrationId: string, options?: CallOptions): Promise<void> {
    return this.#calls.begin((done) => this.#node.commands.cutover(migrationId, done), options);
  }

  claim(
    guestName: string,
    operator: string,
    options: ClaimTerms & CallOptions = {},
  ): Promise<ClaimReceipt> {
    const { commands } = this.#node;
    return this.#calls.begin((done) => commands.claim(guestName, operator, options, done), options);
  }

  setMaxBandwidth(peer: string, bytesPerSec: number): void {
    const accepted = acceptBandwidth(bytesPerSec);
    this.#node.actor.tell({ type: 'setMaxBandwidth', peer, bytesPerSec: accepted });
  }

  setLinkMode(peer: string, policy: ModePolicy, options?: CallOptions): Promise<void> {
    return this.#ask<void>((done) => {
      if (this.#node.peers.list().some(({ id }) => id === peer)) {
        return { type: 'setLinkMode', peer, policy: accept(linkMode, 'the mode', policy), done };
      }
      throw new DwcpError('ERR_DWCP_PEER_UNKNOWN', `no peer "${peer}"`, {
        hint: '"dwcp status" lists the peers of this agent.',
      });
    }, options);
  }

  setMigrationBandwidth(
    migrationId: string,
    bytesPerSec: number,
    options?: CallOptions,
  ): Promise<void> {
    return this.#ask<void>((done) => {
      const accepted = acceptBandwidth(bytesPerSec);
      return { type: 'setMigrationBandwidth', migrationId, bytesPerSec: accepted, done };
    }, options);
  }

  reloadIdentity(): void {
    this.#credentials.reload();
    this.#node.view.events$.next({ type: 'identity', read: 'all' });
  }

  /**
   * Logs the node's warnings, such as an expiring certificate, once a day, and reloads the
   * certificate revocation files when they change.
   */
  watchIdentity(renewal?: Renewal): void {
    this.#renewal = renewal;
    const warn = (): void => {
      for (const warning of this.warnings()) this.#options.logger?.warn(warning);
    };
    warn();
    const timer = setInterval(warn, WARN_EVERY_MS);
    timer.unref();
    const endWatch = this.#watchRevoked();
    this.#endWatch = () => {
      clearInterval(timer);
      endWatch();
      renewal?.stop();
    };
  }

  #watchRevoked(): () => void {
    const { events$ } = this.#node.view;
    return watchRevoked(this.#credentials, (error) => {
      if (error === null) return events$.next({ type: 'identity', read: 'revoked' });
      const what = 'the changed revocation list is invalid; the previous one stays in use';
      this.#options.logger?.error({ err: error }, what);
      events$.next({ type: 'fault', error });
    });
  }

  stop(): Promise<void> {
    this.#stopped ??= this.#stop();
    return this.#stopped;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  /** Stops the node because of `error`. Its VMs keep running, as after `stop`. */
  halt(error: DwcpError): void {
    const { events$ } = this.#node.view;
    events$.next({ type: 'fault', error });
    events$.next({ type: 'halted', error });
    void this.stop();
  }

  async #stop(): Promise<void> {
    this.#endWatch();
    const what = `node "${this.id}" was stopped`;
    const hint =
      'Its VMs keep running. Migrations continue or are aborted when the node starts again.';
    this.#calls.close(new DwcpError('ERR_DWCP_CLOSED', what, { hint }));
    await this.#close();
    this.#node.view.close();
  }

  #ask<T>(message: (done: Completion<T>) => NodeMessage, options: CallOptions = {}): Promise<T> {
    return this.#calls.begin<T>((done) => {
      if (this.#node.actor.tell(message(done)) !== 'accepted') done(failed(notNow(this.id)));
    }, options);
  }
}

/**
 * Waits for a migration, and cancels it if the caller's signal aborts or its timeout expires. The
 * migration's real outcome is still returned, because the cancellation may come too late.
 */
async function cancelled<T>(
  moved: Promise<T>,
  options: CallOptions,
  cancel: () => void,
): Promise<T> {
  let reason: DwcpError | null = null;
  const stopWaiting = whenGivenUp(options, (error) => {
    reason = error;
    cancel();
  });
  try {
    return await moved;
  } catch (error) {
    const isOurs = error instanceof DwcpError && error.code === 'ERR_DWCP_CANCELLED';
    throw isOurs ? (reason ?? error) : error;
  } finally {
    stopWaiting();
  }
}

function whenHeld(progress$: Observable<MigrationProgress>, done: Promise<unknown>): Promise<void> {
  const held = new Promise<void>((resolve, reject) => {
    progress$.subscribe(({ hold }) => hold?.isHolding && resolve());
    done.then(() => resolve(), reject);
  });
  // Most callers never look at this promise, and get the same error from `done`.
  held.catch(() => {});
  return held;
}

function vmOwner({ vm, owner, epoch, migration }: VmOwnership): VmOwner {
  return { vm, owner, epoch, movingTo: migration?.to ?? null };
}
