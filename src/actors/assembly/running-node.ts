/**
 * The implementation of `DwcpNode`. Each call is validated, and then sent to an actor or answered
 * from the `NodeView`.
 */

import { first, interval, merge, type Observable, Subscription, startWith } from 'rxjs';
import { z } from 'zod';
import type { DwcpNode, MigrationSession } from '../../api/node.ts';
import type {
  ClaimReceipt,
  ClaimTerms,
  ContentCacheCounters,
  DifferenceDecision,
  GroupChange,
  GroupMember,
  GroupView,
  GuardOptions,
  GuestHandle,
  GuestStatus,
  Maintenance,
  MigrateOptions,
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
import { type DialledAddress, NODE_DEFAULTS } from '../../api.ts';
import type { DomainHandle, Domains } from '../../ports/domains.ts';
import type { Expiry } from '../../ports/expiry.ts';
import type { SharedState } from '../../ports/group/shared-state.ts';
import { VMS_WITHOUT_AGENT_HINT } from '../../ports/guard.ts';
import type { VmOwnership } from '../../ports/ownership/types.ts';
import type { ClusterRecovery } from '../../ports/recovery.ts';
import type { Flags } from '../../ports/rollout.ts';
import type { Settings } from '../../ports/settings.ts';
import type { BulkTransport, HostPort } from '../../ports/transport.ts';
import type { WaitingVm } from '../../ports/vms.ts';
import type { ModePolicy } from '../../protocols/link/mode-governor.ts';
import { wasAbsentFromRecovery } from '../../protocols/ownership/recovery-record.ts';
import { fenceCoverageWarnings } from '../../protocols/vms/fence-coverage.ts';
import { refuseIfProtectionIsLost } from '../../protocols/vms/protection/cluster-changes.ts';
import { undefinedVmWarnings } from '../../protocols/vms/protection/new-vms.ts';
import { suspensionOf, suspensionWarnings } from '../../protocols/vms/protection/suspension.ts';
import { vmsAwaitingRestart } from '../../protocols/vms/restart/waiting.ts';
import {
  mayStartByItself,
  mayStillRun,
  unfinishedStopWarnings,
} from '../../protocols/vms/restart/wanted.ts';
import { type Completion, DwcpError, succeeded } from '../../util/errors.ts';
import { refuseUnknownOptions } from '../../util/input/options.ts';
import {
  dialledAddress,
  address as hostAndPort,
  nodeId,
  operatorName,
} from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import type { CallOptions, PendingCallObserver } from '../../util/pending-calls.ts';
import { runSteps } from '../../util/steps.ts';
import { ActorCalls } from '../ask.ts';
import { CALL_OPTION_NAMES } from '../embedder/call-options.ts';
import { guardObservable } from '../embedder/guarded.ts';
import type { EmbedderServices } from '../embedder/services.ts';
import { validateGroupChange } from '../era/proposals.ts';
import type { ListeningPorts } from '../link/options.ts';
import { discardResumeConflictError } from '../node/custody/claim-errors.ts';
import type { NodeMessage } from '../node/node.ts';
import { linkMode, validateBandwidth, validateGuestName } from '../options/accept.ts';
import { placementFacade } from '../placement/facade.ts';
import type { LinkForecasts } from '../placement/link-forecasts.ts';
import { drainOptionsSchema } from '../placement/schemas.ts';
import type { NodeFlags } from '../rollout/flags.ts';
import type { SharedStateFacade } from '../sync/state/facade.ts';
import { peerStatus } from '../view/view.ts';
import { domainsFacade, vmsFacade } from '../vms/facade.ts';
import { adoptHandle } from './adopt-handle.ts';
import type { HostIdentity } from './host-identity.ts';
import { checkMove, startMigration } from './migration-session.ts';
import { actorsByNode, type NodeActors } from './node-actors.ts';
import type { SpawnedNode } from './spawn.ts';

/** How often `ready()` checks its conditions. It must poll, because not all of them emit events. */
const READY_POLL_MS = 100;

const CLAIM_TERMS: readonly (keyof ClaimTerms)[] = [
  'from',
  'discardCopy',
  'resumeCopy',
  'unlessStopped',
];

export type RunningNodeOptions = Pick<
  StartNodeOptions,
  'id' | 'peers' | 'dataDir' | 'qemu' | 'directUnderKvm' | 'linkMode' | 'logger'
>;

/** What differs between a real and a simulated node. */
export interface RunningNodeDependencies {
  readonly bulk: BulkTransport;
  readonly identity: HostIdentity;
  /** Called first when the node stops, before pending calls are rejected. */
  readonly onStopping: () => void;
  /** Stops the actors and closes their I/O. */
  readonly close: () => Promise<void>;
  /** Lets the simulator start a model in place of the process that `handle` describes. */
  readonly substituteGuest?: (handle: GuestHandle | DomainHandle) => GuestHandle;
  /** Sees each exception of the embedder's code that the node survives. */
  readonly onException?: (error: DwcpError) => void;
  readonly callWatcher?: PendingCallObserver;
}

interface Facades {
  readonly state: SharedStateFacade;
  readonly flags: NodeFlags;
  readonly forecasts: LinkForecasts;
  readonly embedder: EmbedderServices;
}

export class RunningNode implements DwcpNode {
  readonly id: string;
  readonly address: ListeningPorts;
  readonly placement: Placement;
  readonly maintenance: Maintenance;
  readonly settings: Settings;
  readonly flags: Flags;
  readonly recovery: ClusterRecovery;
  readonly vms: Vms;
  readonly domains: Domains;
  readonly state: SharedState;
  readonly actor: DwcpNode['actor'];
  readonly eachVm: DwcpNode['eachVm'];
  readonly documents: DwcpNode['documents'];
  readonly commit: DwcpNode['commit'];
  readonly elect: DwcpNode['elect'];
  readonly streams: DwcpNode['streams'];
  readonly events$: Observable<NodeEvent>;
  readonly #options: RunningNodeOptions;
  readonly #node: NodeActors;
  readonly #dependencies: RunningNodeDependencies & Facades;
  readonly #calls: ActorCalls;
  #stopPromise: Promise<void> | null = null;

  constructor(
    options: RunningNodeOptions,
    node: SpawnedNode,
    dependencies: RunningNodeDependencies & Facades,
  ) {
    this.#calls = new ActorCalls(options.id, dependencies.callWatcher);
    this.state = dependencies.state;
    this.id = options.id;
    this.address = node.ports;
    this.placement = placementFacade(
      node.placement,
      dependencies.forecasts,
      node.events,
      this.#calls,
    );
    this.vms = vmsFacade(node.vms, this.#calls, () => node.members());
    this.domains = domainsFacade(node.vms, this.#calls);
    // A `fault` event would go to the subscriber that threw, which could throw again.
    this.events$ = guardObservable(node.view.events$, 'events$', (error) => this.#report(error));
    this.flags = dependencies.flags.createFacade(this.#calls);
    this.settings = node.settings.createFacade(this.#calls);
    this.#options = options;
    this.#node = { ...node, calls: this.#calls };
    actorsByNode.set(this, this.#node);
    this.maintenance = maintenanceFacade(this.#node);
    this.#dependencies = dependencies;
    const onException = (error: DwcpError): void => this.#onException(error);
    dependencies.state.onException = onException;
    const embedder = dependencies.embedder.start({ node: this, calls: this.#calls, onException });
    this.actor = embedder.actor;
    this.eachVm = embedder.eachVm;
    this.documents = embedder.documents;
    this.commit = embedder.commit;
    this.elect = embedder.elect;
    this.streams = embedder.streams;
    this.recovery = node.recovery.createFacade(this.#calls, this.documents);
    node.ownership.onChange((vm, ownership) => {
      const owner = ownership === null ? null : vmOwner(ownership);
      node.view.events$.next({ type: 'owner', vm, owner });
    });
  }

  ready(options: CallOptions = {}): Promise<void> {
    const { view, ownership } = this.#node;
    const isLinkUpOrFailed = ({ id }: PeerAddress): boolean =>
      view.links.has(id) ||
      view.linkProblemByPeer.has(id) ||
      view.unhealthyHosts.get(id) === 'dead';
    const isReady = (): boolean =>
      ownership.group().leader !== null && this.#options.peers.every(isLinkUpOrFailed);
    const readinessPolling = new Subscription();
    const ready = this.#calls.begin<void>((done) => {
      refuseUnknownOptions(options, CALL_OPTION_NAMES);
      const readyCheckTriggers = merge(interval(READY_POLL_MS), view.events$).pipe(startWith(null));
      readinessPolling.add(
        readyCheckTriggers.pipe(first(isReady)).subscribe(() => done(succeeded(undefined))),
      );
    }, options);
    return ready.finally(() => readinessPolling.unsubscribe());
  }

  adopt(guest: GuestHandle | DomainHandle, options: CallOptions = {}): Promise<string> {
    const handle = this.#dependencies.substituteGuest?.(guest) ?? guest;
    return adoptHandle(this.#node, this.#options, handle, options);
  }

  release(guestName: string): Promise<void> {
    return this.#calls.begin((done) => this.#node.vms.release(guestName, done));
  }

  resolveDifference(guestName: string, decision: DifferenceDecision): Promise<void> {
    return this.#ask((done) => ({
      type: 'resolveDifference',
      guestName: validateGuestName(guestName),
      decision: validateInput(z.enum(['resume', 'discardCopy']), 'the decision', decision),
      done,
    }));
  }

  confirmHostOff(host: string): Promise<void> {
    const { view, vms } = this.#node;
    if (host === this.id || view.links.has(host)) return Promise.resolve();
    return this.#calls.begin((done) => vms.writers.forgetReportOf(host, done));
  }

  guests(): readonly GuestStatus[] {
    return this.#node.view.currentGuests();
  }

  peers(): readonly PeerStatus[] {
    const mode = this.#options.linkMode ?? NODE_DEFAULTS.linkMode;
    const { peers, view, log } = this.#node;
    const isRemoved = (id: string): boolean =>
      !peers.isConfigured(id) &&
      !log.machine.hosts.has(id) &&
      wasAbsentFromRecovery(log.machine, id);
    return peers
      .opened()
      .flatMap((peer) => (isRemoved(peer.id) ? [] : peerStatus(view, peer, mode)));
  }

  group(): GroupView {
    return this.#node.ownership.group();
  }

  groupMembers(): readonly GroupMember[] {
    return this.#node.members();
  }

  changeGroup(change: GroupChange): Promise<readonly GroupMember[]> {
    return this.#calls.ask(this.#node.changes, (done) => ({
      type: 'change',
      change: refuseIfProtectionIsLost(validateGroupChange(change), this.#node.vms.knowledge),
      done,
    }));
  }

  joinGroup(address: HostPort): Promise<readonly GroupMember[]> {
    return this.#calls.ask(this.#node.changes, (done) => ({
      type: 'join',
      address: validateInput(hostAndPort, 'the address', address),
      done,
    }));
  }

  setPeerAddress(peer: string, address: DialledAddress): Promise<void> {
    const { peers, view } = this.#node;
    return this.#calls.begin((done) => {
      const accepted = validateInput(dialledAddress, 'the address', address);
      if (view.links.has(peer)) done(succeeded(undefined));
      else peers.setAddress(peer, accepted, done);
    });
  }

  warnings(): readonly string[] {
    const { vms, view } = this.#node;
    return [
      ...this.#dependencies.identity.warnings(),
      ...suspensionWarnings(this.maintenance.failoverSuspension()),
      ...view.fenceWarningByHost.values(),
      ...fenceCoverageWarnings(this.groupMembers(), this.#node.log.machine),
      ...this.#node.settings.warnings(),
      ...vms.unmanagedDomains.warnings(),
      ...unfinishedStopWarnings(vms.knowledge),
      ...undefinedVmWarnings(vms.knowledge),
      ...(this.#node.volumes?.warnings() ?? []),
      ...this.#dependencies.embedder.warnings(),
    ];
  }

  waitingVms(): readonly WaitingVm[] {
    const { vms, view, log } = this.#node;
    return log.hasCaughtUp ? vmsAwaitingRestart(vms.knowledge, view.restartErrorByVm) : [];
  }

  mayStillRun(vm: string): boolean {
    return mayStillRun(vm, this.#node.vms.knowledge);
  }

  mayStartByItself(vm: string): boolean {
    return mayStartByItself(vm, this.#node.vms.knowledge);
  }

  hostProblems(): readonly string[] {
    const notMountedErrors = [...this.#node.view.restartErrorByVm.values()].filter(
      ({ code }) => code === 'ERR_DWCP_NOT_MOUNTED',
    );
    const problems = [this.#node.vms.domains.hookProblem ?? [], notMountedErrors].flat();
    const unresponsiveVmProblems = [...this.#node.view.unresponsivePidByVm].map(
      ([vm, pid]) =>
        `${vm} (pid ${pid}) may be running, but cannot be controlled; see the agent's log`,
    );
    return [
      ...problems.map(({ message, hint }) => `${message}. ${hint}`),
      ...unresponsiveVmProblems,
    ];
  }

  fencingProblems(): readonly string[] {
    return this.#node.view.fencingProblems();
  }

  failingFenceAgents(): readonly string[] {
    return this.#node.view.failingFenceAgents();
  }

  expiries(): readonly Expiry[] {
    return this.#dependencies.identity.expiries();
  }

  contentCache(): ContentCacheCounters | null {
    return this.#dependencies.bulk.contentCache();
  }

  engineLockMs(): number {
    return this.#dependencies.bulk.lockHeldMs?.() ?? 0;
  }

  owners(): readonly VmOwner[] {
    return this.#node.ownership.list().map(vmOwner);
  }

  migrate(guestName: string, options: MigrateOptions & GuardOptions): MigrationSession {
    const session = startMigration(this.#node, guestName, options);
    const progress$ = guardObservable(session.progress$, 'progress$', (error) =>
      this.#onException(error),
    );
    return { ...session, progress$ };
  }

  checkMove(guestName: string, options: MigrateOptions & CallOptions): Promise<MoveCheck> {
    return checkMove(this.#node, guestName, options);
  }

  migrations(): readonly MigrationStatus[] {
    return [...this.#node.view.migrations.values()];
  }

  cancel(migrationId: string, options?: CallOptions): Promise<void> {
    return this.#ask((done) => ({ type: 'cancel', migrationId, done }), options);
  }

  cutover(migrationId: string, options?: CallOptions): Promise<void> {
    return this.#ask((done) => ({ type: 'cutover', migrationId, done }), options);
  }

  claim(
    guestName: string,
    operator: string,
    options: ClaimTerms & CallOptions = {},
  ): Promise<ClaimReceipt> {
    const claim = (done: Completion<ClaimReceipt>): NodeMessage => {
      refuseUnknownOptions(options, [...CLAIM_TERMS, ...CALL_OPTION_NAMES]);
      const { from, discardCopy, resumeCopy, unlessStopped } = options;
      if (discardCopy && resumeCopy) throw discardResumeConflictError();
      return {
        type: 'claim',
        guestName: validateGuestName(guestName),
        operator: validateInput(operatorName, 'the name of an operator', operator),
        parameters: {
          from: from === undefined ? from : validateInput(nodeId, 'the host', from),
          discardCopy,
          resumeCopy,
          unlessStopped,
        },
        done,
      };
    };
    return this.#calls.ask(this.#node.actor, claim, options);
  }

  setMaxBandwidth(peer: string, bytesPerSec: number): void {
    const accepted = validateBandwidth(bytesPerSec);
    this.#node.actor.tell({ type: 'setMaxBandwidth', peer, bytesPerSec: accepted });
  }

  setLinkMode(peer: string, policy: ModePolicy, options?: CallOptions): Promise<void> {
    return this.#ask((done) => {
      if (this.#node.peers.list().some(({ id }) => id === peer)) {
        return {
          type: 'setLinkMode',
          peer,
          policy: validateInput(linkMode, 'the mode', policy),
          done,
        };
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
    return this.#ask((done) => {
      const accepted = validateBandwidth(bytesPerSec);
      return { type: 'setMigrationBandwidth', migrationId, bytesPerSec: accepted, done };
    }, options);
  }

  reloadIdentity(): void {
    this.#dependencies.identity.reload();
    this.#node.view.events$.next({ type: 'identity', read: 'all' });
  }

  stop(): Promise<void> {
    if (this.#stopPromise !== null) return this.#stopPromise;
    // Stopping runs the embedder's abort listeners, which may call `stop` again.
    let resolveStop = (_stopping: Promise<void>): void => {};
    this.#stopPromise = new Promise((resolve) => (resolveStop = resolve));
    resolveStop(this.#stop());
    return this.#stopPromise;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  /** Stops the node because of `error`. Its VMs fare as after `stop`. */
  halt(error: DwcpError): void {
    const { events$ } = this.#node.view;
    events$.next({ type: 'fault', error });
    events$.next({ type: 'halted', error });
    void this.stop();
  }

  async #stop(): Promise<void> {
    this.#dependencies.onStopping();
    const what = `node "${this.id}" was stopped`;
    const hint = `${VMS_WITHOUT_AGENT_HINT} Migrations continue or are aborted when the node starts again.`;
    this.#calls.close(new DwcpError('ERR_DWCP_CLOSED', what, { hint }));
    await this.#dependencies.embedder.stop();
    await new Promise((resolve) => this.#node.vms.releaseLease(resolve));
    await this.#dependencies.close();
    this.#node.view.close();
  }

  #onException(error: DwcpError): void {
    this.#report(error);
    this.#node.view.events$.next({ type: 'fault', error });
  }

  #report(error: DwcpError): void {
    const { logger } = this.#options;
    logger?.error({ err: error }, error.message);
    if (this.#dependencies.onException !== undefined) this.#dependencies.onException(error);
    else if (logger === undefined) process.emitWarning(error);
  }

  #ask<T>(message: (done: Completion<T>) => NodeMessage, options: CallOptions = {}): Promise<T> {
    const checkedMessage = (done: Completion<T>): NodeMessage => {
      refuseUnknownOptions(options, CALL_OPTION_NAMES);
      return message(done);
    };
    return this.#calls.ask(this.#node.actor, checkedMessage, options);
  }
}

function maintenanceFacade({ placement: { drains }, vms, calls, log }: NodeActors): Maintenance {
  const validateHost = (host: string): string => validateInput(nodeId, 'the host', host);
  return {
    drain: (host, options) =>
      calls.begin((done) => {
        refuseUnknownOptions(options, Object.keys(drainOptionsSchema.shape));
        drains.drain(validateHost(host), done, options);
      }),
    reopen: (host) => calls.begin((done) => drains.undrain(validateHost(host), done)),
    prepareShutdown: (options) =>
      calls.ask(vms.shutdown, (done) => {
        refuseUnknownOptions(options, ['isPowerOff']);
        return { type: 'prepare', isPowerOff: options?.isPowerOff ?? false, done };
      }),
    suspendFailover: () =>
      calls.begin((done) => runSteps(vms.clock, vms.suspender.suspend(), done)),
    resumeFailover: () => calls.begin((done) => runSteps(vms.clock, vms.suspender.resume(), done)),
    failoverSuspension: () => suspensionOf(log.lastKnownState()),
  };
}

function vmOwner({ vm, owner, epoch, migration }: VmOwnership): VmOwner {
  return { vm, owner, epoch, movingTo: migration?.to ?? null };
}
