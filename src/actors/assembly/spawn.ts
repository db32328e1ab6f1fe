/**
 * Spawns a node's actors. Stored state is recovered before any peer is contacted, so that a VM
 * frozen for switchover stays frozen. All I/O goes through the interfaces in `src/ports`, so the
 * simulator runs exactly the same code.
 */

import { NODE_DEFAULTS } from '../../api.ts';
import { StoppedHypervisor } from '../../hypervisors/stopped/hypervisor.ts';
import type { GroupMember, HostHealth } from '../../ports/group/group.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import type { Random } from '../../ports/random.ts';
import type { HostPort } from '../../ports/transport.ts';
import type { StateDigest } from '../../protocols/consensus/digests.ts';
import type { OverdueVm } from '../../protocols/events/pauses.ts';
import { hasHostRestarted } from '../../protocols/events/presence.ts';
import { hasHadClusterIdentity } from '../../protocols/ownership/recovery-record.ts';
import type { HostKnowledge } from '../../protocols/vms/procedure.ts';
import { type Completion, succeeded } from '../../util/errors.ts';
import { runStepsWithoutClock } from '../../util/steps.ts';
import { includesEarlierRelease } from '../compat/data-directory.ts';
import type { AppliedLog } from '../consensus/applied-log.ts';
import { type GroupChangeMessage, membersOf, spawnGroupChangeActor } from '../consensus/changes.ts';
import type { OpenedGroup } from '../era/open.ts';
import { type SpawnedGroup, type SpawnGroupOptions, spawnGroup } from '../era/spawn.ts';
import { ClusterEvents } from '../events/cluster-events.ts';
import { EventNotes } from '../events/notes.ts';
import { historyWatchActor } from '../events/watch.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { ListeningPorts } from '../link/options.ts';
import type { LinkReport } from '../link/reports.ts';
import { spawnLinks } from '../link/spawn.ts';
import { advertisedAddressesOf } from '../link/transport.ts';
import { HostAddressSync } from '../membership/host-address-sync.ts';
import { membershipProtocol } from '../membership/membership.ts';
import { OnDemandLinks } from '../membership/on-demand-links.ts';
import type { PeerAddressBook } from '../membership/peer-address-book.ts';
import { VmOffRecords } from '../node/custody/off-records.ts';
import { type NodeMessage, nodeActor } from '../node/node.ts';
import type { CpuBudget, NodeActorOptions } from '../node/options.ts';
import { checkRules, type SpawnedPlacement, spawnPlacement } from '../placement/spawn.ts';
import { stoppedVmsOf } from '../placement/stopped-vms.ts';
import type { PeerProtocol } from '../protocols.ts';
import { RecoveryCommands } from '../recovery/commands.ts';
import { PeerLinks, Router } from '../router.ts';
import { ClusterSettings, overridesIn } from '../settings/settings.ts';
import { reportedConfiguration } from '../sync/own-report.ts';
import { hostRecordsProtocol } from '../sync/records.ts';
import type { NodeView } from '../view/view.ts';
import { type StartChecks, VmAdopter } from '../vms/adoption.ts';
import { VmSubsystem } from '../vms/spawn.ts';
import { stoppedVmAccess } from '../vms/stopped-vms.ts';
import { UnregisterGate } from '../vms/unregister-gate.ts';
import { VOLUME_CALLS } from '../volumes/requests.ts';
import { HostVolumes } from '../volumes/volumes.ts';
import { linksOptions } from './link-options.ts';
import { type LoadedNodeState, loadNodeState } from './load-state.ts';
import { withHostRecord } from './members.ts';
import { recoveredView } from './recovered-view.ts';
import type { SpawnNodeDependencies, SpawnNodeOptions } from './spawn-options.ts';

export const BASE_PROTOCOLS: readonly PeerProtocol[] = [membershipProtocol, hostRecordsProtocol];

export interface SpawnedNode {
  readonly random: Random;
  readonly recovery: RecoveryCommands;
  readonly view: NodeView;
  readonly actor: ActorRef<NodeMessage>;
  readonly adoption: VmAdopter;
  readonly ownership: Ownership;
  readonly log: AppliedLog;
  readonly placement: SpawnedPlacement;
  readonly settings: ClusterSettings;
  readonly events: ClusterEvents;
  readonly vms: VmSubsystem;
  readonly volumes: HostVolumes | undefined;
  readonly changes: ActorRef<GroupChangeMessage>;
  /** The digest of the replicated state as of its last applied entry. Encodes the whole state. */
  readonly stateDigest: () => StateDigest;
  readonly members: () => readonly GroupMember[];
  readonly peers: PeerAddressBook;
  readonly ports: ListeningPorts;
  /** One of this agent's recent starts was that of 0.3.0 or an older release. */
  readonly hasRunEarlierRelease: boolean;
}

/**
 * Recovers the node's stored state and spawns its actors on `host`. The options must already be
 * validated by `limits.ts`. After a failure the caller must shut `host` down.
 */
export function spawnNode(
  host: ActorHost,
  options: SpawnNodeOptions,
  dependencies: SpawnNodeDependencies,
  done: Completion<SpawnedNode>,
): void {
  runStepsWithoutClock(loadNodeState(options, dependencies), (loaded) => {
    if (!loaded.ok) return done(loaded);
    spawnActors(host, options, dependencies, loaded.value, done);
  });
}

function spawnActors(
  host: ActorHost,
  options: SpawnNodeOptions,
  dependencies: SpawnNodeDependencies,
  opened: LoadedNodeState,
  done: Completion<SpawnedNode>,
): void {
  const { peers, endReports, journal } = opened;
  const view = recoveredView(opened.recovery);
  const links = new PeerLinks();
  const { bootCount, formerIdentity } = opened.group.boot;
  const electionMs = options.group?.electionMs ?? NODE_DEFAULTS.electionMs;
  const isNewBoot = journal !== null && hasHostRestarted(journal, endReports?.bootId ?? '');
  const notes = new EventNotes(view.causes, dependencies.wallMs, isNewBoot);
  if (endReports) endReports.noteOf = (vm, ending) => notes.ofRunEnd(vm, ending);
  const addNote = notes.addTo.bind(notes);
  const groupDependencies = { ...dependencies, flags: view.flags, electionMs, addNote };
  const spawnedGroup = spawnConsensusGroup(host, options, groupDependencies, opened.group, links);
  const { ownership, routes, eraChangeProposer, log, guard } = spawnedGroup;
  const onDemandLinks = new OnDemandLinks(host, {
    self: options.id,
    log,
    peers,
    view,
    links,
    routes,
  });
  const commonDependencies = {
    self: options.id,
    links,
    ownership,
    applied: log,
    view,
    random: dependencies.random,
  };
  const events = new ClusterEvents({
    ...commonDependencies,
    wallMs: dependencies.wallMs,
    unsent: journal?.unsent ?? [],
  });
  const overrides = overridesIn(options);
  const settings = new ClusterSettings({ ...commonDependencies, electionMs }, overrides);
  view.configuration = reportedConfiguration(overrides, options.fencing ?? {});
  view.settings = () => settings.effective;
  const { fencing, warn = options.log } = options;
  const volumes =
    dependencies.vms.volumes &&
    new HostVolumes(host, dependencies.vms.volumes, { ...commonDependencies, warn });
  const hasJoinedOtherCluster = (): boolean =>
    !!formerIdentity && !hasHadClusterIdentity(log.machine, formerIdentity);
  const stopped = dependencies.hypervisors.get('stopped');
  const vmParts = (): { vms: VmSubsystem; adoption: VmAdopter } => ({ vms, adoption });
  const hasGuard = Boolean(dependencies.vms.guard);
  const unregisterGate = new UnregisterGate(ownership, dependencies.clock, hasGuard);
  const state = {
    stoppedVms:
      stopped instanceof StoppedHypervisor ? stoppedVmAccess(stopped, vmParts) : undefined,
    view,
    ownership,
    unregisterGate,
    volumes,
    endReports,
    hasChangedCluster: hasJoinedOtherCluster,
    recovery: opened.recovery,
    isDefined: (vm: string): boolean => vms.knowledge.isDefined(vm),
    isLeaseOverdue: (vm: string): boolean => vms.isLeaseOverdue(vm),
    reportEvent: events.report.bind(events),
    isBeingAdopted: (vm: string): boolean => adoption.opening.has(vm),
    checkRules: (...args: Parameters<NodeActorOptions['checkRules']>): void =>
      checkRules(self, placement, ...args),
  };
  const { actor, offRecords } = spawnNodeActor(host, options, dependencies, state, onDemandLinks);
  const checks = (): StartChecks => vms.startChecks;
  const adoption = new VmAdopter({
    host: options.id,
    ownership,
    unregisterGate,
    node: actor,
    view,
    offRecords,
    checks,
  });
  log.cleanUpBeforeLeaving = (done) => {
    if (actor.tell({ type: 'removed', done }) !== 'accepted') done();
  };
  log.killVmsExcept = (vmsToKeep) =>
    void actor.tell({ type: 'removed', vmsToKeep, done: () => {} });
  const node = actor as ActorRef<LinkReport>;
  const report = new Router(node, links).register('migration', node, 'wait');
  for (const [prefix, ref] of Object.entries(onDemandLinks.routes))
    report.register(prefix, ref, 'lose');
  if (volumes) report.register(VOLUME_CALLS.path, volumes.calls.actor, 'lose');
  const { protocols = BASE_PROTOCOLS } = options;
  for (const { routePrefix, spawn } of protocols) {
    const send = (peer: string, body: Uint8Array): void =>
      links.send(peer, { from: routePrefix, to: routePrefix, body });
    const { random, hostSigner, figures } = dependencies;
    const shared = { self: options.id, random, ownership, view, hostSigner, figures };
    const group = {
      bootCount,
      hosts: () => log.machine.hosts.list().map(({ host }) => host),
      onHostsChanged: (listener: () => void) => void log.hostListeners.push(listener),
      mayBeMember: (peer: string) =>
        peers.has(peer) || !log.hasCaughtUp || log.machine.hosts.get(peer) !== null,
      needLink: (peer: string) => void onDemandLinks.use(peer),
      suspect: (peer: string, reason: string) =>
        void eraChangeProposer.tell({ type: 'suspected', host: peer, reason }),
      setNeighbours: (hosts: readonly string[]) => onDemandLinks.setNeighbours(hosts),
    };
    const limits = { memoryLimitBytes: options.placement?.memoryBytes };
    const protocolDependencies = {
      ...shared,
      ...limits,
      group,
      clock: dependencies.clock,
      labels: options.labels ?? {},
      log: options.log,
      send,
    };
    report.register(routePrefix, spawn(host, { ...protocolDependencies, applied: log }), 'lose');
  }
  const { random, storage, capacity, solver, wallMs } = dependencies;
  const self = options.id;
  const wiring = { ...commonDependencies, volumes, router: report, node: actor };
  const labels = options.labels ?? {};
  const placementDependencies = {
    ...wiring,
    peers,
    labels,
    options,
    capacity,
    storage,
    solver,
    wallMs,
    stoppedVms: stoppedVmsOf((): HostKnowledge => vms.knowledge),
  };
  const placement = onDemandLinks.serve(spawnPlacement(host, placementDependencies));
  const vms = new VmSubsystem(host, {
    ...wiring,
    peers,
    adoption,
    unregisterGate,
    events,
    endReports,
    placement,
    storage,
    ports: dependencies.vms,
    clock: dependencies.clock,
    bootCount,
    fencing,
    lastKnownSettings: () => settings.lastKnown().effective,
    warn,
  });
  const overdueVms = (): ReadonlyMap<string, OverdueVm> => vms.overdueVms();
  const watched = { events, endReports, storage, journal, electionMs, overdueVms };
  host.spawn(historyWatchActor({ ...commonDependencies, ...watched }));
  const addressSync = new HostAddressSync({ self: options.id, log, ownership, peers });
  const isConnected = (peer: string): boolean => view.links.has(peer) || onDemandLinks.isIdle(peer);
  const healthOf = (host: string): HostHealth => view.unhealthyHosts.get(host) ?? 'alive';
  const call = (address: HostPort, done: Completion<string>): void => peers.call(address, done);
  const group = {
    self: options.id,
    log,
    ownership,
    eraChangeProposer,
    isConnected,
    healthOf,
    dialHost: call,
    whyUnlinked: () =>
      view.links.size === 0 ? [...view.linkProblemByPeer.values()][0] : undefined,
  };
  const changes = spawnGroupChangeActor(host, group);
  const members = (): readonly GroupMember[] =>
    membersOf(group).map((member) => ({
      ...withHostRecord(member, view, self),
      ...vms.remainingShutdownWaitOf(member.host),
      ...(placement.drains.isWitness(member.host)
        ? { isWitness: true }
        : view.isDrained(member.host) && { isDrained: true }),
    }));
  const recovery = new RecoveryCommands(host, {
    ...dependencies,
    ...spawnedGroup,
    ...wiring,
    peers,
    offRecords,
    changes,
    members,
    isLeaseOverdue: state.isLeaseOverdue,
    boot: opened.group.boot,
    drains: placement.drains,
    lastImageEpoch: dependencies.vms.lastImageEpoch,
    requestLinkIfDown: (peer) => onDemandLinks.use(peer),
  });
  const spawned = {
    random,
    recovery,
    log,
    view,
    actor,
    adoption,
    ownership,
    placement,
    settings,
    events,
    vms,
    volumes,
    changes,
    members,
    peers,
    hasRunEarlierRelease: includesEarlierRelease(opened.group.boot.cluster.history),
  };
  const linkOptions = linksOptions(options, dependencies, peers);
  const onListening: Completion<ListeningPorts> = (ports) => {
    if (!ports.ok) return done(ports);
    peers.setTransport(transport, advertisedAddressesOf(linkOptions, ports.value).control);
    addressSync.syncAddresses();
    done(
      succeeded({
        ...spawned,
        stateDigest: () => log.stateDigest(dependencies.digest),
        ports: ports.value,
      }),
    );
  };
  const onAddressAnnounced = (peer: string, address: HostPort, onlyIfKnown: boolean): void => {
    const { eraVoting, hosts } = log.machine;
    // Under PBFT, an incoming connection from a non-member must not add it to the known peers.
    const mayBecomePeer = eraVoting.era.engine === 'raft' || hosts.get(peer) !== null;
    if (peers.has(peer) || (mayBecomePeer && !onlyIfKnown))
      peers.learnPeerAndOpenLink(peer, address);
  };
  const transport = spawnLinks(host, {
    ...linkOptions,
    migrationNetwork: {
      setting: () => settings.effective['migrations.network'],
      isExempt: overrides['migrations.network'] === 'off',
      ownAddressIn: dependencies.ownAddressIn,
    },
    report,
    guard,
    onListening,
    onAddressAnnounced,
    mayBeUnknown: () => onDemandLinks.mayLackLinks,
    isNameTaken: (peer) => onDemandLinks.isNameTaken(peer),
    onUnlinkedPeerDial: (peer) => peers.acceptDialFrom(peer),
  });
}

function spawnConsensusGroup(
  host: ActorHost,
  options: SpawnNodeOptions,
  dependencies: SpawnNodeDependencies & Pick<SpawnGroupOptions, 'flags' | 'electionMs' | 'addNote'>,
  opened: OpenedGroup,
  links: PeerLinks,
): SpawnedGroup {
  const { id, dataDir, group: groupOptions, log: report } = options;
  return spawnGroup(host, {
    ...dependencies,
    ...opened,
    host: id,
    dataDir,
    report,
    trust: groupOptions?.trust ?? 'all',
    quarantineAt: groupOptions?.quarantineAt ?? 0,
    send: (peer, envelope) => links.send(peer, envelope),
  });
}

function spawnNodeActor(
  host: ActorHost,
  options: SpawnNodeOptions,
  { hypervisors, storage, random, wallMs, cpuUsedUs, vms }: SpawnNodeDependencies,
  state: Pick<
    NodeActorOptions,
    | 'view'
    | 'recovery'
    | 'ownership'
    | 'unregisterGate'
    | 'volumes'
    | 'endReports'
    | 'hasChangedCluster'
    | 'isDefined'
    | 'isLeaseOverdue'
    | 'reportEvent'
    | 'isBeingAdopted'
    | 'checkRules'
    | 'stoppedVms'
  >,
  onDemandLinks: OnDemandLinks,
): Pick<SpawnedNode, 'actor'> & { readonly offRecords: VmOffRecords } {
  const { recovery, ownership } = state;
  const { id, log } = options;
  const { isProcessAlive } = vms;
  const offRecords = new VmOffRecords(
    { host: id, storage, ownership, isProcessAlive },
    recovery.off,
  );
  const actor = host.spawn(
    nodeActor({
      id,
      hypervisors,
      storage,
      random,
      wallMs,
      ...state,
      offRecords,
      log,
      requestLinkIfDown: (peer) => onDemandLinks.use(peer),
      maxBandwidth: options.maxBandwidth ?? 0,
      ...cpuBudget(options.maxCpuPercent ?? 0, cpuUsedUs),
    }),
  );
  return { actor, offRecords };
}

function cpuBudget(
  maxCpuPercent: number,
  cpuUsedUs: () => number,
): { readonly cpuBudget?: CpuBudget } {
  return maxCpuPercent === 0 ? {} : { cpuBudget: { maxCpuPercent, cpuUsedUs } };
}
