/**
 * A member of a group whose hosts do not trust each other, without guests around it: real links, its log
 * in a directory of its own, and whatever application the embedder replicates.
 */
import { mkdir } from 'node:fs/promises';
import { NODE_DEFAULTS } from '../../api.ts';
import type { NodeIdentity } from '../../identity/authority.ts';
import type { OpenedPbftLog } from '../../ports/pbft-log.ts';
import type { HostPort } from '../../ports/transport.ts';
import { lockDataDirectory } from '../../storage/data-directory-lock.ts';
import { NodeDisk } from '../../storage/node-disk.ts';
import { DiskStorage } from '../../storage/records.ts';
import { systemClock } from '../../system/clock.ts';
import { systemRandom } from '../../system/random.ts';
import { sha256Hex } from '../../system/sha256.ts';
import { createNativeBulkTransport } from '../../transports/native-bulk.ts';
import { createTlsControlTransport } from '../../transports/tls-control.ts';
import { type Completion, DwcpError } from '../../util/errors.ts';
import { promised } from '../../util/promised.ts';
import type { ReadPoint, ReplicaCommand, ReplicaStatus } from '../consensus/messages.ts';
import { createNactHost } from '../host/nact-host.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { LinkReport } from '../link/reports.ts';
import { type ListeningPorts, type PeerOptions, spawnLinks } from '../link/spawn.ts';
import { nobody, PeerLinks, Router } from '../router.ts';
import { keepEvidence } from './evidence.ts';
import { refuseOtherGroup } from './keyring.ts';
import { pbftParts, type Tamper } from './open.ts';
import type { OpenedKeys, PbftReplicaOptions } from './options.ts';
import { spawnPbftReplica } from './replica.ts';
import { tooFewVoters } from './status.ts';

type Passed = 'group' | 'application' | 'timing' | 'limits' | 'onStatus' | 'onApplied' | 'report';

export interface StartPbftOptions extends Pick<PbftReplicaOptions, Passed | 'onEvidence'> {
  readonly identity: NodeIdentity;
  /** The other members. */
  readonly peers: readonly PeerOptions[];
  /** Port 0 for any. */
  readonly listen: HostPort;
  /** Made when it is missing; one process at a time. */
  readonly dataDir: string;
  /** For demonstrations of members that lie. */
  readonly tamper?: Tamper;
  readonly onFatal?: (error: Error) => void;
}

export interface StartedPbft {
  readonly ports: ListeningPorts;
  propose(command: Uint8Array, patienceMs: number | null): Promise<Uint8Array>;
  /** Answered when the application on this host has all that was answered anywhere before. */
  read(patienceMs: number | null): Promise<ReadPoint>;
  status(): Promise<ReplicaStatus>;
  stop(): Promise<void>;
}

export async function startPbft(options: StartPbftOptions): Promise<StartedPbft> {
  const { dataDir, identity, peers, group, onFatal, tamper } = options;
  await mkdir(dataDir, { recursive: true, mode: 0o700 });
  const lock = await lockDataDirectory(dataDir);
  const disk = new NodeDisk(dataDir);
  const host = createNactHost({
    clock: systemClock(),
    ...(onFatal === undefined ? {} : { onFatal }),
  });
  const close = async (): Promise<void> => {
    await new Promise<void>((resolve) => host.shutdown(resolve));
    await promised<void>((done) => disk.close(done));
    await lock.release();
  };
  try {
    const members = [identity.nodeId, ...peers.map(({ id }) => id)].sort();
    const refusal = tooFewVoters(members);
    if (refusal !== null) throw refusal;
    const storage = new DiskStorage(disk);
    const { openKeys, openLog } = pbftParts({ disk, storage, identity }, tamper);
    const log = await promised<OpenedPbftLog>((done) => openLog(1, done));
    const { tampered, ...keys } = await promised<OpenedKeys>((done) => openKeys(group, done));
    refuseOtherGroup(keys.keyring, group, members);
    const links = new PeerLinks();
    const replica = spawnPbftReplica(host, {
      ...options,
      ...keys,
      log,
      self: identity.nodeId,
      members,
      digest: sha256Hex,
      onEvidence: (evidence) => {
        keepEvidence(storage, evidence, () => {});
        options.onEvidence?.(evidence);
      },
      send: (peer, said) => {
        for (const body of tampered(peer, said)) {
          links.send(peer, { from: 'pbft', to: 'pbft', body });
        }
      },
    });
    const router = new Router(nobody(), links).register('pbft', replica, 'lose');
    return new RunningPbft(replica, await connect(host, options, router), close);
  } catch (error) {
    await close();
    throw error;
  }
}

function connect(
  host: ActorHost,
  { identity, peers, listen }: StartPbftOptions,
  report: ActorRef<LinkReport>,
): Promise<ListeningPorts> {
  return promised((done) => {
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

class RunningPbft implements StartedPbft {
  readonly ports: ListeningPorts;
  readonly #replica: ActorRef<ReplicaCommand>;
  readonly #close: () => Promise<void>;
  #stopped: Promise<void> | null = null;

  constructor(
    replica: ActorRef<ReplicaCommand>,
    ports: ListeningPorts,
    close: () => Promise<void>,
  ) {
    this.#replica = replica;
    this.ports = ports;
    this.#close = close;
  }

  propose(command: Uint8Array, patienceMs: number | null): Promise<Uint8Array> {
    return this.#ask<Uint8Array>((done) => ({ type: 'propose', command, patienceMs, done }));
  }

  read(patienceMs: number | null): Promise<ReadPoint> {
    const guarantee = { kind: 'linearizable' } as const;
    return this.#ask<ReadPoint>((done) => ({ type: 'read', guarantee, patienceMs, done }));
  }

  status(): Promise<ReplicaStatus> {
    return this.#ask<ReplicaStatus>((done) => ({ type: 'status', done }));
  }

  stop(): Promise<void> {
    this.#stopped ??= this.#close();
    return this.#stopped;
  }

  #ask<T>(message: (done: Completion<T>) => ReplicaCommand): Promise<T> {
    return promised<T>((done) => {
      const told = this.#replica.tell(message(done));
      if (told === 'accepted') return;
      const code = told === 'full' ? 'ERR_DWCP_LIMIT' : 'ERR_DWCP_CLOSED';
      done({ ok: false, error: new DwcpError(code, `the member is ${told}`) });
    });
  }
}
