/** The start of a node from its parts, and the implementation of `DwcpNode`. */

import { join } from 'node:path';
import { first, interval, merge, type Observable, Subscription, startWith } from 'rxjs';
import type {
  ClaimReceipt,
  ContentCacheCounters,
  DwcpNode,
  GroupChange,
  GroupMember,
  GroupView,
  GuestHandle,
  GuestStatus,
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
import type { NodeIdentity } from '../../identity/authority.ts';
import { Credentials } from '../../identity/credentials.ts';
import { expiringSoon } from '../../identity/expiry.ts';
import { CertificateNotary } from '../../identity/notary.ts';
import { watchRevoked } from '../../identity/revocation-watch.ts';
import type { Clock } from '../../ports/clock.ts';
import type { HostFigures } from '../../ports/group/host-record.ts';
import type { SnapshotDigest } from '../../ports/group/raft-log.ts';
import type { SharedState } from '../../ports/group/shared-state.ts';
import type { Guest } from '../../ports/hypervisor.ts';
import type { Random } from '../../ports/random.ts';
import { NO_RDMA_COUNTERS } from '../../ports/rdma.ts';
import type { Flags } from '../../ports/rollout.ts';
import type { Storage } from '../../ports/storage.ts';
import type { BulkTransport, ControlTransport, HostPort } from '../../ports/transport.ts';
import type { ModePolicy } from '../../protocols/link/mode-governor.ts';
import { sealingName } from '../../protocols/link/sealing.ts';
import type { VmOwnership } from '../../protocols/ownership/types.ts';
import { processCpuUs } from '../../system/cpu.ts';
import { linkSamples } from '../../system/link-samples.ts';
import { lastAddressOf, resolveHost } from '../../transports/host-names.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { address as addressForm } from '../../util/input/address.ts';
import { accept } from '../../util/input/form.ts';
import { guestName as guestNameForm, operatorName } from '../../util/input/name.ts';
import { type CallOptions, OpenCalls, whenGivenUp } from '../../util/open-calls.ts';
import { complete, promised } from '../../util/promised.ts';
import type { ChangesMessage } from '../consensus/changes.ts';
import type { OpenRaftLog } from '../consensus/engine.ts';
import { acceptChange } from '../era/motions.ts';
import { createNactHost } from '../host/nact-host.ts';
import type { ActorHost } from '../host/system.ts';
import { rdmaPlan, transportOf } from '../link/rdma.ts';
import { sealingWish } from '../link/seal.ts';
import type { ListeningPorts } from '../link/spawn.ts';
import { newMigrationId } from '../migration/new-id.ts';
import { faultOf } from '../migration/progress.ts';
import type { PbftParts } from '../pbft/options.ts';
import { PlacementFace } from '../placement/face.ts';
import { forecastActor, LinkForecasts } from '../placement/link-forecasts.ts';
import type { HostCapacity } from '../placement/own-facts.ts';
import { VmsFace } from '../placement/vms/face.ts';
import { PROTOCOLS } from '../protocols.ts';
import { NodeFlags } from '../rollout/flags.ts';
import { StateCarrier } from '../sync/state/carrier.ts';
import { StateFace } from '../sync/state/face.ts';
import { acceptBandwidth, acceptMigrateOptions, acceptNodeOptions, linkMode } from './limits.ts';
import type { NodeMessage } from './node.ts';
import type { Hypervisors } from './recovery.ts';
import { type SpawnedNode, spawnNode } from './spawn.ts';
import type { NodeView } from './view.ts';

/** Every port of a node; `real-parts.ts` has the real ones. */
export interface NodeParts {
  readonly clock: Clock;
  readonly random: Random;
  readonly bulk: BulkTransport;
  readonly hypervisors: Hypervisors;
  readonly openStorage: (dataDir: string) => Promise<NodeStorage>;
  readonly makeControl: (identity: Credentials) => ControlTransport;
  readonly makeRaftLog: (dataDir: string) => NodeRaftLog;
  readonly makePbft: (dataDir: string) => NodePbft;
  readonly digest: SnapshotDigest;
  readonly capacity: () => HostCapacity;
  readonly figures: () => HostFigures;
  /** Why this host has no RDMA, or null. */
  readonly rdmaAbsent: () => string | null;
  /** Why guests that this process started end with its control group, or null. */
  readonly sharedGroup: () => string | null;
}

export interface NodeRaftLog {
  readonly open: OpenRaftLog;
  /** Waits for the log's pending operations. The replica must have closed the log first. */
  close(): Promise<void>;
}

/** The ports for a group whose hosts do not trust each other. Nothing is read or written before `open`. */
export interface NodePbft {
  open(storage: Storage, identity: NodeIdentity): PbftParts;
  close(): Promise<void>;
}

export interface NodeStorage extends Storage {
  /** Waits for pending operations, then unlocks the directory. */
  close(): Promise<void>;
}

export async function startNodeFrom(said: StartNodeOptions, parts: NodeParts): Promise<DwcpNode> {
  const { options, credentials, storage } = await openNode(said, parts);
  const { logger } = options;
  const onFatal = options.onFatal;
  const host = createNactHost({
    clock: parts.clock,
    ...(onFatal === undefined ? {} : { onFatal }),
    onCrash: ({ path, error }) => logger?.error({ path, err: error }, 'an actor crashed'),
  });
  warnOfTrust(options);
  const raftLog = parts.makeRaftLog(options.dataDir);
  const pbft = parts.makePbft(options.dataDir);
  const state = new StateFace(options.dataDir);
  const carrier = new StateCarrier(options.dataDir);
  const halt = new Halt();
  const close = async (): Promise<void> => {
    await shutdown(host);
    await state.close();
    await carrier.state.close();
    parts.bulk.close();
    await raftLog.close();
    await pbft.close();
    await storage.close();
  };
  try {
    const rdma = rdmaPlan(options, parts.rdmaAbsent);
    const flags = new NodeFlags(options.id);
    const protocols = [...PROTOCOLS, flags.protocol, state.protocol, carrier.state.protocol];
    const node = await promised<SpawnedNode>((done) => {
      const log = (fields: Readonly<Record<string, unknown>>, message: string): void =>
        logger?.info(fields, message);
      const { random, bulk, hypervisors, digest } = parts;
      const control = parts.makeControl(credentials);
      const ports = {
        random,
        bulk,
        hypervisors,
        storage,
        control,
        digest,
        cpuUsedUs: processCpuUs,
        notary: new CertificateNotary(credentials),
        figures: parts.figures,
        openRaftLog: carrier.serving(raftLog.open),
        capacity: parts.capacity,
        pbft: pbft.open(storage, credentials.identity),
        onHalt: (error: DwcpError) => halt.ask(error),
      };
      spawnNode(host, { ...options, log, rdma, protocols }, ports, done);
    });
    if (halt.error !== null) throw halt.error;
    const forecasts = new LinkForecasts(node.view, linkSamples(join(options.dataDir, 'links')));
    host.spawn(forecastActor(forecasts));
    const given = { ...parts, credentials, forecasts };
    const running = new RunningNode(options, given, node, close, flags, state);
    halt.listener = (error) => running.halt(error);
    running.watchIdentity();
    return running;
  } catch (error) {
    await close();
    throw error;
  }
}

const WARN_EVERY_MS = 86_400_000;
/** Readiness is polled, because some of its conditions have no event. */
const READY_LOOK_MS = 100;

/** Trusted networks are logged once, so that an operator sees which links may be unencrypted. */
function warnOfTrust(options: StartNodeOptions): void {
  const trusted = options.peers.filter((peer) => sealingWish(options, peer) === 'off');
  if (trusted.length === 0) return;
  const declared = 'the network to these peers was declared trusted: guests travel unencrypted';
  const peers = trusted.map(({ id }) => id);
  options.logger?.warn({ peers }, `${declared} where the peer declares the same`);
}

/** A node may have to stop before there is anything to be stopped. */
class Halt {
  error: DwcpError | null = null;
  listener: ((error: DwcpError) => void) | null = null;

  ask(error: DwcpError): void {
    this.error ??= error;
    this.listener?.(error);
  }
}

interface OpenedNode {
  /** The options as `limits.ts` normalised them. */
  readonly options: StartNodeOptions;
  readonly credentials: Credentials;
  readonly storage: NodeStorage;
}

/** Peers would refuse a node with another node's certificate, and nobody would learn why. */
export function refuseOtherNode(
  { id, identity }: StartNodeOptions,
  credentials: Credentials,
): void {
  const { nodeId } = credentials.identity;
  if (nodeId === id) return;
  const what = `${identity.certFile} is the certificate of "${nodeId}", not "${id}"`;
  throw new DwcpError('ERR_DWCP_IDENTITY', what, {
    hint: `Issue one with: dwcp keys issue ${id}`,
  });
}

/** The steps that can fail before anything runs. A failure leaves nothing behind. */
async function openNode(said: StartNodeOptions, parts: NodeParts): Promise<OpenedNode> {
  try {
    const { listen, ...accepted } = acceptNodeOptions(said);
    const host = await promised<string>((done) => resolveHost(listen.host, done));
    // An early lookup gives native streams the peers' addresses by the time a link is up.
    for (const peer of accepted.peers) lastAddressOf(peer.host);
    const options = { ...accepted, listen: { ...listen, host } };
    const credentials = Credentials.load(options.identity);
    refuseOtherNode(options, credentials);
    return { options, credentials, storage: await parts.openStorage(options.dataDir) };
  } catch (error) {
    parts.bulk.close();
    throw error;
  }
}

class RunningNode implements DwcpNode {
  readonly id: string;
  readonly address: ListeningPorts;
  readonly placement: Placement;
  readonly flags: Flags;
  readonly vms: Vms;
  readonly state: SharedState;
  readonly events$: Observable<NodeEvent>;
  readonly #options: StartNodeOptions;
  readonly #random: Random;
  readonly #bulk: BulkTransport;
  readonly #credentials: Credentials;
  readonly #sharedGroup: () => string | null;
  #endWatch: () => void = () => {};
  readonly #node: SpawnedNode;
  readonly #close: () => Promise<void>;
  readonly #calls: OpenCalls = new OpenCalls();
  #stopped: Promise<void> | null = null;

  constructor(
    options: StartNodeOptions,
    parts: NodeParts & { readonly credentials: Credentials; readonly forecasts: LinkForecasts },
    node: SpawnedNode,
    close: () => Promise<void>,
    flags: NodeFlags,
    state: SharedState,
  ) {
    this.state = state;
    this.id = options.id;
    this.address = node.ports;
    this.placement = new PlacementFace(node.placement, parts.forecasts, this.#calls);
    this.vms = new VmsFace({ options, node, adopt: (guest) => this.adopt(guest) }, this.#calls);
    this.events$ = node.view.events$.asObservable();
    this.flags = flags.face(this.#calls);
    this.#options = options;
    this.#random = parts.random;
    this.#bulk = parts.bulk;
    this.#credentials = parts.credentials;
    this.#sharedGroup = parts.sharedGroup;
    this.#node = node;
    this.#close = close;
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

  adopt(handle: GuestHandle, options: CallOptions = {}): Promise<string> {
    const { dataDir, qemu, directUnderKvm = false } = this.#options;
    const managed = this.#node.view.guests.get(handle.name);
    if (managed !== undefined && handle.declareAgain?.({ dataDir, pid: managed.pid }) === true) {
      return Promise.resolve(handle.name);
    }
    const open = (done: Completion<Guest>): void =>
      complete(() => handle.open({ dataDir, qemu, directUnderKvm }), done);
    return this.#calls.begin<string>((done) => {
      const name = accept(guestNameForm, 'the name of a guest', handle.name);
      handle.check?.();
      this.#node.adoption.adopt(name, open, done);
    }, options);
  }

  release(guestName: string): Promise<void> {
    return this.#ask<void>((done) => ({ type: 'release', guestName, done }));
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
    return this.#askChanges((done) => ({ type: 'change', change: acceptChange(change), done }));
  }

  joinGroup(address: HostPort): Promise<readonly GroupMember[]> {
    return this.#askChanges((done) => {
      return { type: 'join', address: accept(addressForm, 'the address', address), done };
    });
  }

  warnings(): readonly string[] {
    return [...expiringSoon(this.#credentials), ...endingTogether(this.#sharedGroup())];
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
    const { migrationId, transferId } = newMigrationId(this.#random);
    const { view } = this.#node;
    const progress$: Observable<MigrationProgress> = view.progressOf(migrationId).asObservable();
    const cancel = (): void => void this.cancel(migrationId).catch(() => {});
    const moved = this.#ask<MigrationReceipt>((answer) => {
      return {
        type: 'migrate',
        migrationId,
        transferId,
        mayWait: true,
        done: answer,
        guestName: accept(guestNameForm, 'the name of a guest', guestName),
        options: acceptMigrateOptions(options),
      };
    });
    const done = cancelled(moved, { signal, timeoutMs }, cancel);
    // A refusal has no session to complete the stream; a caller who only watches must not hang.
    done.catch(() => view.complete(migrationId));
    return { id: migrationId, progress$, done, cancel };
  }

  checkMove(
    guestName: string,
    { signal, timeoutMs, ...options }: MigrateOptions & CallOptions,
  ): Promise<MoveCheck> {
    const command = (done: Completion<MoveCheck>): NodeMessage => ({
      type: 'dryRun',
      step: 'begin',
      id: newMigrationId(this.#random).migrationId,
      guestName: accept(guestNameForm, 'the name of a guest', guestName),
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
    return this.#ask<void>((done) => ({ type: 'cancel', migrationId, done }), options);
  }

  claim(guestName: string, operator: string, options?: CallOptions): Promise<ClaimReceipt> {
    const command = (done: Completion<ClaimReceipt>): NodeMessage => ({
      type: 'claim',
      done,
      guestName: accept(guestNameForm, 'the name of a guest', guestName),
      operator: accept(operatorName, 'the name of an operator', operator),
    });
    return this.#ask(command, options);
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

  /** Logs the `warnings` daily, and watches the revocation files. */
  watchIdentity(): void {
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
    };
  }

  #watchRevoked(): () => void {
    const { events$ } = this.#node.view;
    return watchRevoked(this.#credentials, (error) => {
      if (error === null) return events$.next({ type: 'identity', read: 'revoked' });
      const what = 'the new list of who is revoked is no good; the one before stays in use';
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

  /** The node's guests keep running, as after `stop`. */
  halt(error: DwcpError): void {
    const { events$ } = this.#node.view;
    events$.next({ type: 'fault', error });
    events$.next({ type: 'halted', error });
    void this.stop();
  }

  async #stop(): Promise<void> {
    this.#endWatch();
    const what = `node "${this.id}" was stopped`;
    const hint = 'Its guests live on, and a move goes on or ends when the node starts again.';
    this.#calls.close(new DwcpError('ERR_DWCP_CLOSED', what, { hint }));
    await this.#close();
    this.#node.view.close();
  }

  #askChanges(
    message: (done: Completion<readonly GroupMember[]>) => ChangesMessage,
  ): Promise<readonly GroupMember[]> {
    return this.#calls.begin((done) => {
      if (this.#node.changes.tell(message(done)) === 'accepted') return;
      done(failed(new DwcpError('ERR_DWCP_CLOSED', `node "${this.id}" does not take that now`)));
    });
  }

  #ask<T>(message: (done: Completion<T>) => NodeMessage, options: CallOptions = {}): Promise<T> {
    return this.#calls.begin<T>((done) => {
      if (this.#node.actor.tell(message(done)) === 'accepted') return;
      done({
        ok: false,
        error: new DwcpError('ERR_DWCP_CLOSED', `node "${this.id}" does not take that now`),
      });
    }, options);
  }
}

/** The move's own outcome counts, because the cancellation may come too late. */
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

function vmOwner({ vm, owner, epoch, migration }: VmOwnership): VmOwner {
  return { vm, owner, epoch, movingTo: migration?.to ?? null };
}

function endingTogether(problem: string | null): readonly string[] {
  if (problem === null) return [];
  const what = 'guests that this agent starts end when its whole control group is ended';
  return [`${what} (${problem}); under systemd, set KillMode=process as "dwcp service" does`];
}

function shutdown(host: ActorHost): Promise<void> {
  return new Promise((resolve) => host.shutdown(resolve));
}

function peerStatus(view: NodeView, id: string, asked: ModePolicy): PeerStatus {
  const modes = view.modes.get(id);
  const bulk = view.links.get(id);
  const counters = bulk?.counters();
  const inUse = new Set(bulk?.lanes().lanes.map((lane) => lane.congestionControl));
  const problem = view.problems.get(id);
  return {
    id,
    connected: counters !== undefined,
    streams: counters?.streams ?? 0,
    mode: modes?.mode ?? (asked === 'auto' ? 'datacenter' : asked),
    modePolicy: modes?.policy ?? asked,
    modeChange: modes?.change ?? null,
    encryption: counters === undefined ? null : sealingName(counters.keyBits),
    ...transportOf(counters),
    rdma: counters?.rdma ?? NO_RDMA_COUNTERS,
    congestionControl: inUse.size === 0 ? null : [...inUse].join(', '),
    maxBandwidth: view.bandwidth.get(id) ?? 0,
    wireBytesSent: counters?.wireBytesSent ?? 0,
    wireBytesReceived: counters?.wireBytesReceived ?? 0,
    chunksReinjected: counters?.chunksReinjected ?? 0,
    chunksCorrupt: counters?.chunksCorrupt ?? 0,
    framesForged: counters?.framesForged ?? 0,
    framesReplayed: counters?.framesReplayed ?? 0,
    problem: faultOf(problem ?? null),
  };
}
