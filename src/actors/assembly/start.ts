/** Starts a node from its options and the implementations of its I/O interfaces. */

import { join } from 'node:path';
import type { Level } from 'pino';
import type { DwcpNode } from '../../api/node.ts';
import type { StartNodeOptions } from '../../api.ts';
import type { NodeIdentity } from '../../identity/authority.ts';
import { Credentials } from '../../identity/credentials.ts';
import { credentialsExpireWithin } from '../../identity/expiry.ts';
import { CertificateHostSigner } from '../../identity/host-signer.ts';
import type { Clock } from '../../ports/clock.ts';
import type { HostFigures } from '../../ports/group/host-record.ts';
import type { Random } from '../../ports/random.ts';
import type { Solver } from '../../ports/solver.ts';
import type { Storage } from '../../ports/storage.ts';
import type { BulkTransport, ControlTransport } from '../../ports/transport.ts';
import type { VmHostServices } from '../../ports/vms.ts';
import type { SnapshotHasher } from '../../protocols/consensus/application.ts';
import type { OpenRaftLog } from '../../protocols/raft/log-storage.ts';
import type { DiskReserve } from '../../storage/disk-reserve.ts';
import { processCpuUs } from '../../system/cpu.ts';
import { createLinkSampleStore } from '../../system/link-samples.ts';
import { ownAddressIn } from '../../system/own-address.ts';
import { lastResolvedAddressOf, resolveHost } from '../../transports/host-names.ts';
import { FileStateStore } from '../../transports/state/file-state-store.ts';
import type { SharedPortAlpnService } from '../../transports/tls-control.ts';
import type { DwcpError } from '../../util/errors.ts';
import { toPromise } from '../../util/promised.ts';
import { createNactHost } from '../host/nact-host.ts';
import { encryptionPolicy } from '../link/encryption.ts';
import { rdmaPlan } from '../link/rdma.ts';
import type { Hypervisors } from '../node/search.ts';
import { validateNodeOptions } from '../options/accept.ts';
import { checkCertificateNodeId } from '../options/certificate.ts';
import type { PbftDependencies } from '../pbft/options.ts';
import type { HostCapacity } from '../placement/capacity-gauge.ts';
import { StateSnapshotCarrier } from '../sync/state/carrier.ts';
import { NodeAssembly, shutDownActors } from './assembly.ts';
import { markDirectoryAsOriginal, refuseCopiedDirectory } from './directory-origin.ts';
import { keepPeersFileUpdated, optionsToJoinFormerPeers } from './former-peers.ts';
import { FileBackedHostIdentity } from './host-identity.ts';
import { confinePathsAfterUpgrade } from './path-confinement.ts';
import { whenRecoveredVmsListed } from './recovered-view.ts';
import { loadRenewal } from './renewal.ts';
import { type SpawnedNode, spawnNode } from './spawn.ts';

/** All I/O interfaces that a node depends on. `real-dependencies.ts` has the production versions. */
export interface NodeDependencies {
  readonly clock: Clock;
  readonly random: Random;
  readonly bulk: BulkTransport;
  readonly hypervisors: Hypervisors;
  /** Creates the I/O interfaces for starting VMs and fencing hosts, from the validated options. */
  readonly makeVmPorts: (options: StartNodeOptions) => VmHostServices;
  readonly solver: Solver;
  /** The data directory's reserve, which the records and both logs draw on. */
  readonly reserve: DiskReserve;
  readonly openStorage: (dataDir: string) => Promise<NodeStorage>;
  readonly makeControlTransport: (
    identity: Credentials,
    service?: SharedPortAlpnService,
  ) => ControlTransport;
  readonly makeRaftLog: (dataDir: string) => NodeRaftLog;
  readonly makePbft: (dataDir: string) => PbftStorageAndKeys;
  readonly digest: SnapshotHasher;
  readonly capacity: () => HostCapacity;
  readonly figures: () => HostFigures;
  /** Why this host has no RDMA, or null. */
  readonly rdmaUnavailableReason: () => string | null;
  /** Why the VMs that this process starts would be killed together with its cgroup, or null. */
  readonly sharedCgroupReason: () => string | null;
  /**
   * Exposes the node's actors, so that the demo's deliberately dishonest agent can bypass the
   * node's checks.
   */
  readonly onSpawned?: (node: SpawnedNode) => void;
}

export interface NodeRaftLog {
  readonly open: OpenRaftLog;
  /** Waits for the log's pending operations. The replica must have closed the log first. */
  close(): Promise<void>;
}

/**
 * Opens and closes the storage and signing keys that PBFT consensus needs. Nothing is read or
 * written before `open`.
 */
export interface PbftStorageAndKeys {
  open(storage: Storage, identity: NodeIdentity): PbftDependencies;
  close(): Promise<void>;
}

export interface NodeStorage extends Storage {
  /** Waits for pending operations, then unlocks the directory. */
  close(): Promise<void>;
}

export async function startNodeFrom(
  rawOptions: StartNodeOptions,
  dependencies: NodeDependencies,
): Promise<DwcpNode> {
  const { options, credentials, storage } = await prepareNodeStart(rawOptions, dependencies);
  const { logger } = options;
  const { reserve } = dependencies;
  const onFatal = options.onFatal;
  const host = createNactHost({
    clock: dependencies.clock,
    ...(onFatal === undefined ? {} : { onFatal }),
    onCrash: ({ path, error }) => logger?.error({ path, err: error }, 'an actor crashed'),
  });
  warnOfTrustedNetwork(options);
  const raftLog = dependencies.makeRaftLog(options.dataDir);
  const pbft = dependencies.makePbft(options.dataDir);
  let assembly: NodeAssembly | undefined;
  const snapshotCarrier = new StateSnapshotCarrier(options.dataDir);
  const halt = new HaltRequestLatch();
  const close = async (): Promise<void> => {
    await (assembly?.close() ?? shutDownActors(host));
    await snapshotCarrier.state.close();
    dependencies.bulk.close();
    await raftLog.close();
    await pbft.close();
    await reserve.close();
    await storage.close();
  };
  try {
    await refuseCopiedDirectory(options.dataDir);
    const rdma = rdmaPlan(options, dependencies.rdmaUnavailableReason);
    const renewal = await loadRenewal(options, credentials);
    const joinOptions = await optionsToJoinFormerPeers(options);
    assembly = new NodeAssembly(options, {
      host,
      stateStore: new FileStateStore(join(options.dataDir, 'state')),
      linkSamples: createLinkSampleStore(join(options.dataDir, 'links')),
    });
    const admitVms = assembly.blockVmArrivals();
    const protocols = [...assembly.protocols, snapshotCarrier.state.protocol];
    const node = await toPromise<SpawnedNode>((done) => {
      // An actor names a level other than "info" in the field `level`.
      const log = (
        { level, ...fields }: Readonly<Record<string, unknown>>,
        message: string,
      ): void => logger?.[(level ?? 'info') as Level](fields, message);
      const warn: typeof log = (fields, message) => logger?.warn(fields, message);
      const { random, bulk, hypervisors, digest, solver } = dependencies;
      const control = dependencies.makeControlTransport(credentials, renewal?.service);
      const ports = {
        random,
        bulk,
        hypervisors,
        storage,
        control,
        digest,
        clock: dependencies.clock,
        solver,
        vms: dependencies.makeVmPorts(options),
        cpuUsedUs: processCpuUs,
        wallMs: () => dependencies.clock.wallMs(),
        hostSigner: new CertificateHostSigner(credentials),
        figures: () => ({
          ...dependencies.figures(),
          ...(reserve.shortage && { spaceShortage: reserve.shortage }),
        }),
        openRaftLog: snapshotCarrier.serving(raftLog.open),
        capacity: dependencies.capacity,
        ownAddressIn,
        pbft: pbft.open(storage, credentials.identity),
        onHalt: (error: DwcpError) => halt.ask(error),
      };
      spawnNode(host, { ...options, ...joinOptions, log, warn, rdma, protocols }, ports, done);
    });
    // Not earlier, because a directory that is refused stays as it was.
    await markDirectoryAsOriginal(options.dataDir, reserve);
    const err = await reserve.start();
    if (err) logger?.warn({ err }, 'the log has no reserve, so a full disk will stop this agent');
    await new Promise<void>((done) => whenRecoveredVmsListed(node.view, dependencies.clock, done));
    if (halt.error !== null) throw halt.error;
    node.view.credentialsExpireWithin = (ms) => credentialsExpireWithin(credentials, ms);
    keepPeersFileUpdated(options, node);
    confinePathsAfterUpgrade(options, node);
    dependencies.onSpawned?.(node);
    const identity = new FileBackedHostIdentity(credentials, dependencies.sharedCgroupReason);
    const { bulk } = dependencies;
    const onStopping = (): void => identity.stopWatching();
    const running = assembly.start(node, { bulk, identity, onStopping, close });
    halt.listener = (error) => running.halt(error);
    const activeRenewal = renewal?.start(node, () => running.reloadIdentity());
    identity.watch(node.view, logger, activeRenewal);
    // By then the caller's `await` has continued, and it has had its turn to call `eachVm`.
    setImmediate(admitVms);
    return running;
  } catch (error) {
    await close();
    throw error;
  }
}

/**
 * Logs a warning at startup that names the peers whose network is configured as trusted, because VM
 * memory may travel to them unencrypted.
 */
function warnOfTrustedNetwork(options: StartNodeOptions): void {
  const trustedPeers = options.peers.filter((peer) => encryptionPolicy(options, peer) === 'off');
  if (trustedPeers.length === 0) return;
  const warningText =
    'the network to these peers was declared trusted: VM memory travels unencrypted';
  const peers = trustedPeers.map(({ id }) => id);
  options.logger?.warn({ peers }, `${warningText} where the peer declares the same`);
}

/**
 * Remembers a request to halt that arrives during startup, before there is a running node to stop.
 */
class HaltRequestLatch {
  error: DwcpError | null = null;
  listener: ((error: DwcpError) => void) | null = null;

  ask(error: DwcpError): void {
    this.error ??= error;
    this.listener?.(error);
  }
}

interface OpenedNode {
  /** The node's options, after validation and normalisation. */
  readonly options: StartNodeOptions;
  readonly credentials: Credentials;
  readonly storage: NodeStorage;
}

/**
 * Validates the options, loads the certificates and opens the data directory. These steps run
 * before any actor starts, and a failure leaves nothing open.
 */
async function prepareNodeStart(
  rawOptions: StartNodeOptions,
  dependencies: NodeDependencies,
): Promise<OpenedNode> {
  try {
    const { listen, ...accepted } = validateNodeOptions(rawOptions);
    const host = await toPromise<string>((done) => resolveHost(listen.host, done));
    // Resolve the peers' names now, so that native streams have the addresses by the time a link is
    // up.
    for (const peer of accepted.peers) lastResolvedAddressOf(peer.host);
    const options = { ...accepted, listen: { ...listen, host } };
    const credentials = Credentials.load(options.identity);
    checkCertificateNodeId(options, credentials);
    return { options, credentials, storage: await dependencies.openStorage(options.dataDir) };
  } catch (error) {
    dependencies.bulk.close();
    throw error;
  }
}
