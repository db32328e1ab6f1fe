/**
 * A Raft or PBFT replica without any VM management. It uses real links and its own data directory,
 * and replicates an application that the embedder supplies.
 */
import { mkdir } from 'node:fs/promises';
import { NODE_DEFAULTS } from '../api.ts';
import type { NodeIdentity } from '../identity/authority.ts';
import type { Disk } from '../ports/disk.ts';
import type { HostPort } from '../ports/transport.ts';
import type { ReadGuarantee } from '../protocols/consensus/replica.ts';
import { lockDataDirectory } from '../storage/data-directory-lock.ts';
import { NodeDisk } from '../storage/node-disk.ts';
import { systemClock } from '../system/clock.ts';
import { systemRandom } from '../system/random.ts';
import { createNativeBulkTransport } from '../transports/native-bulk.ts';
import { createTlsControlTransport } from '../transports/tls-control.ts';
import { type Completion, DwcpError, failed } from '../util/errors.ts';
import { toPromise } from '../util/promised.ts';
import type { AppliedReadIndex, ReplicaCommand, ReplicaStatus } from './consensus/messages.ts';
import { createNactHost } from './host/nact-host.ts';
import type { ActorHost, ActorRef } from './host/system.ts';
import type { ListeningPorts, PeerOptions } from './link/options.ts';
import type { LinkReport } from './link/reports.ts';
import { spawnLinks } from './link/spawn.ts';
import { discardingActor, PeerLinks, Router } from './router.ts';

export interface StandaloneReplicaOptions {
  readonly identity: NodeIdentity;
  /** The other members. */
  readonly peers: readonly PeerOptions[];
  /** Port 0 lets the kernel choose. */
  readonly listen: HostPort;
  /** Created if missing. Only one process may use it at a time. */
  readonly dataDir: string;
}

export interface StandaloneReplicaDependencies {
  readonly host: ActorHost;
  readonly disk: Disk;
  /**
   * The links to the peers. A message addressed to `replica` reaches the peer's Raft or PBFT
   * replica.
   */
  readonly links: PeerLinks;
  /** This host, then its peers. */
  readonly members: readonly string[];
}

/** See `ReplicaCommand` for the errors of each call. */
export interface StandaloneMember {
  readonly ports: ListeningPorts;
  propose(command: Uint8Array, timeoutMs: number | null): Promise<Uint8Array>;
  read(guarantee: ReadGuarantee, timeoutMs: number | null): Promise<AppliedReadIndex>;
  transferLeadership(to: string): Promise<void>;
  status(): Promise<ReplicaStatus>;
  stop(): Promise<void>;
}

export async function startStandalone(
  options: StandaloneReplicaOptions,
  spawn: (dependencies: StandaloneReplicaDependencies) => Promise<ActorRef<ReplicaCommand>>,
): Promise<StandaloneMember> {
  const { dataDir, identity, peers } = options;
  await mkdir(dataDir, { recursive: true, mode: 0o700 });
  const lock = await lockDataDirectory(dataDir);
  const disk = new NodeDisk(dataDir);
  const host = createNactHost({ clock: systemClock() });
  const close = async (): Promise<void> => {
    await new Promise<void>((resolve) => host.shutdown(resolve));
    await toPromise<void>((done) => disk.close(done));
    await lock.release();
  };
  try {
    const links = new PeerLinks();
    const members = [identity.nodeId, ...peers.map(({ id }) => id)];
    const replica = await spawn({ host, disk, links, members });
    const router = new Router(discardingActor(), links).register('replica', replica, 'lose');
    return createStandaloneMember(replica, await connect(host, options, router), close);
  } catch (error) {
    await close();
    throw error;
  }
}

function connect(
  host: ActorHost,
  { identity, peers, listen }: StandaloneReplicaOptions,
  report: ActorRef<LinkReport>,
): Promise<ListeningPorts> {
  return toPromise((done) => {
    spawnLinks(host, {
      nodeId: identity.nodeId,
      peers,
      report,
      random: systemRandom(),
      control: createTlsControlTransport({ identity }),
      bulk: createNativeBulkTransport(),
      controlListen: listen,
      bulkListen: { host: listen.host, port: 0 },
      streams: 1,
      congestionControl: 'cubic',
      mode: 'datacenter',
      windowBytes: NODE_DEFAULTS.windowBytes,
      chunkBytes: NODE_DEFAULTS.chunkBytes,
      onListening: done,
    });
  });
}

function createStandaloneMember(
  replica: ActorRef<ReplicaCommand>,
  ports: ListeningPorts,
  close: () => Promise<void>,
): StandaloneMember {
  let stopped: Promise<void> | null = null;
  const ask = <T>(message: (done: Completion<T>) => ReplicaCommand): Promise<T> =>
    toPromise<T>((done) => {
      const tellResult = replica.tell(message(done));
      if (tellResult === 'accepted') return;
      const code = tellResult === 'full' ? 'ERR_DWCP_LIMIT' : 'ERR_DWCP_CLOSED';
      done(
        failed(
          new DwcpError(
            code,
            tellResult === 'full'
              ? "this host's consensus service has too many pending requests"
              : "this host's consensus service was stopped",
            {
              hint:
                tellResult === 'full'
                  ? 'Try again when some have completed.'
                  : 'Start it again first.',
            },
          ),
        ),
      );
    });
  return {
    ports,
    propose: (command, timeoutMs) => ask((done) => ({ type: 'propose', command, timeoutMs, done })),
    read: (guarantee, timeoutMs) => ask((done) => ({ type: 'read', guarantee, timeoutMs, done })),
    transferLeadership: (to) => ask((done) => ({ type: 'transferLeadership', to, done })),
    status: () => ask((done) => ({ type: 'status', done })),
    stop: () => {
      stopped ??= close();
      return stopped;
    },
  };
}
