/**
 * Simulates the cluster that keeps the ownership log. Each host runs the replica actor, the owner
 * actor and the real log format on a simulated disk. Messages can be lost, duplicated and delayed.
 */

import { dwcp } from '#wire';
import type { ReplicaStatus } from '../../src/actors/consensus/messages.ts';
import { recordAgentBoot } from '../../src/actors/consensus/owner-records.ts';
import { type SpawnedOwner, spawnOwner } from '../../src/actors/consensus/spawn-owner.ts';
import type { ReplicaOptions } from '../../src/actors/raft/options.ts';
import { SESSION_LIMITS } from '../../src/actors/raft/proposals.ts';
import { spawnReplica } from '../../src/actors/raft/replica.ts';
import type { Random } from '../../src/ports/random.ts';
import type { Application, SnapshotHasher } from '../../src/protocols/consensus/application.ts';
import { encodeSessionCommand } from '../../src/protocols/consensus/sessions/command.ts';
import { founder } from '../../src/protocols/raft/fresh.ts';
import type { RaftLog } from '../../src/protocols/raft/log-storage.ts';
import { openRaftLog } from '../../src/storage/raft-log/open.ts';
import { DiskStorage } from '../../src/storage/records.ts';
import { concatBytes } from '../../src/util/concat-bytes.ts';
import type { Completion, DwcpError } from '../../src/util/errors.ts';
import { asReceived } from '../../src/util/protobuf.ts';
import { runStepsWithoutClock } from '../../src/util/steps.ts';
import { Epochs } from '../checkers/epochs.ts';
import { GroupLog } from '../checkers/group-log.ts';
import { LogRecovery } from '../checkers/log-recovery.ts';
import { sha256 } from '../pbft/signing.ts';
import type { SimHost, World } from '../world/world.ts';

const GROUP = 'ownership';
/** Two of the sizes are so small that segments rotate and are compacted within a run. */
const SEGMENT_BYTES = [4_096, 16_384, 16 * 2 ** 20];
const START_AGAIN_US: readonly [number, number] = [300_000, 3_000_000];

/** One member's state since it last booted. */
export interface Member extends SpawnedOwner {
  readonly application: Application;
  status: ReplicaStatus | null;
  appliedIndex: number;
}

export interface GroupOptions extends Pick<ReplicaOptions, 'limits' | 'timing' | 'proposals'> {
  /** Lets a test intercept the calls from a replica to its application. */
  readonly tamper: (application: Application, host: SimHost) => Application;
  /** Lets a test intercept the calls from a replica to its log. */
  readonly tamperLog: (log: RaftLog, host: SimHost) => RaftLog;
}

export class SimGroup {
  readonly log: GroupLog = new GroupLog();
  readonly epochs: Epochs = new Epochs();
  readonly #recovery = new LogRecovery();
  /** Hosts whose disk was damaged: only they may refuse to start. */
  readonly damaged: Set<SimHost> = new Set();
  /** By host, why it is permanently out of service. */
  readonly refused: Map<string, string> = new Map();
  readonly #world: World;
  readonly #options: Partial<GroupOptions>;
  /** Starts a host's services once its member runs. */
  readonly #serve: (host: SimHost, member: Member) => void;
  readonly #segmentBytes: number;
  readonly #names: readonly string[];
  readonly #members = new Map<string, Member>();

  constructor(
    world: World,
    options: Partial<GroupOptions>,
    serve: (host: SimHost, member: Member) => void,
  ) {
    this.#world = world;
    this.#options = options;
    this.#serve = serve;
    this.#segmentBytes = SEGMENT_BYTES[
      world.random('segments').below(SEGMENT_BYTES.length)
    ] as number;
    this.#names = world.hosts.map(({ name }) => name);
    for (const host of world.hosts) {
      host.whenCrashed(() => void this.#members.delete(host.name));
    }
  }

  /** Null while the host is down, starting or out of service. */
  member(host: SimHost): Member | null {
    return this.#members.get(host.name) ?? null;
  }

  get members(): readonly Member[] {
    return [...this.#members.values()];
  }

  boot(host: SimHost): void {
    const { incarnation } = host;
    const random = randomOf(host);
    const storage = new DiskStorage(host.disk);
    const isOver = (): boolean => host.incarnation !== incarnation;
    const booting = recordAgentBoot({ host: host.name, storage, random, voters: this.#names });
    runStepsWithoutClock(booting, (boot) => {
      if (isOver()) return;
      if (!boot.ok) return this.#onFailure(host, boot.error);
      const identity = { group: GROUP, replica: host.index + 1 };
      const initialState = founder(this.#names.map((_, index) => index + 1));
      const opened: Completion<ReplicaOptions['log']> = (log) => {
        if (isOver()) return;
        if (!log.ok) return this.#onFailure(host, log.error);
        const options = { host, random, storage, boot: boot.value, log: log.value };
        this.#start(options);
      };
      openRaftLog(host.disk, identity, initialState, sha256, opened, {
        segmentBytes: this.#segmentBytes,
      });
    });
  }

  #start(options: {
    readonly host: SimHost;
    readonly random: Random;
    readonly storage: DiskStorage;
    readonly boot: Parameters<typeof spawnOwner>[1]['boot'];
    readonly log: ReplicaOptions['log'];
  }): void {
    const { host, random, storage, boot } = options;
    const { name, incarnation } = host;
    const { tamper, tamperLog, ...replicaOptions } = this.#options;
    const { restored } = options.log;
    const lost = this.#recovery.opened(name, restored);
    if (lost !== null && host.disk.misdirectedWrites === 0) {
      this.#world.violate('log-recovery', lost);
    } else if (lost !== null) {
      // A misdirected write destroyed the end of the log. No host can detect that alone, and the
      // group could lose an entry. The simulator therefore keeps this host out of the group.
      this.#world.sometimes('a log lost its end without a trace');
      return;
    }
    const watched = this.#recovery.watched(name, options.log.log);
    const log = { restored, log: tamperLog?.(watched, host) ?? watched };
    const actors = host.actorHost();
    let member: Member | null = null;
    let application: Application | null = null;
    const spawned = spawnOwner(actors, {
      host: name,
      voters: this.#names,
      dataDir: `/data/${name}`,
      boot,
      storage,
      spawnReplica: (hooks) => {
        application = hooks.application;
        const tampered = tamper?.(hooks.application, host) ?? hooks.application;
        return spawnReplica(actors, {
          group: GROUP,
          self: name,
          members: this.#names,
          log,
          digest: sha256,
          random,
          ...replicaOptions,
          application: this.#observedApplication(host, tampered),
          send: (peer, envelope) => this.#send(host, peer, envelope),
          onApplied: (index) => {
            if (member !== null) member.appliedIndex = index;
            hooks.onApplied(index);
          },
          onStatus: (status) => {
            if (member !== null) member.status = status;
            this.#onStatus(host, status);
            hooks.onStatus(status);
          },
        });
      },
      onHalt: (error) => {
        if (this.damaged.has(host)) this.refused.set(name, error.message);
        else if (member?.status?.phase !== 'halted') {
          this.#world.violate('owner-halted', `${name}: ${error.message}`);
        }
      },
    });
    if (application === null) return;
    member = { ...spawned, application, status: null, appliedIndex: 0 };
    this.#members.set(name, member);
    const seen = `${name}#${incarnation}`;
    spawned.ownership.onChange((vm, now) => this.epochs.changed(seen, vm, now));
    host.on<Uint8Array>('replica', (frame, peer) => {
      const envelope = dwcp.Envelope.decode(frame);
      spawned.replica.tell({ type: 'envelope', peer, envelope });
    });
    this.#serve(host, member);
  }

  /**
   * Simulates foreign clients that fill the session table, so that the members' own sessions are
   * evicted.
   */
  crowd(): void {
    const leader = [...this.#members].find(([, { status }]) => status?.role === 'leader');
    if (leader === undefined) return;
    const [name, { replica }] = leader;
    const data = encodeSessionCommand({ kind: 'open' });
    const proposals = Array.from({ length: SESSION_LIMITS.sessions }, () => ({
      requestId: 0,
      data,
    }));
    const envelope = asReceived(dwcp.Envelope, {
      raftProposals: { group: GROUP, proposals, relayed: true },
    });
    replica.tell({
      type: 'envelope',
      peer: this.#names.find((other) => other !== name) ?? name,
      envelope,
    });
    this.#world.sometimes('strangers opened more sessions than the group keeps');
  }

  #send(host: SimHost, peer: string, envelope: dwcp.IEnvelope): void {
    host.send(`${peer}/replica`, dwcp.Envelope.encode(envelope).finish());
  }

  #observedApplication({ name, incarnation }: SimHost, application: Application): Application {
    return {
      execute: (command, index) => {
        this.log.executed(name, incarnation, index, command);
        return application.execute(command, index);
      },
      encode: () => application.encode(),
      restore: (bytes) => {
        this.#world.sometimes('a snapshot was restored');
        this.log.restored(name, incarnation);
        application.restore(bytes);
      },
    };
  }

  #onStatus(host: SimHost, { role, term, commitIndex, phase }: ReplicaStatus): void {
    if (role === 'leader') this.log.leads(host.name, term);
    this.log.committed(host.name, host.incarnation, commitIndex);
    this.#world.sometimes('a leader was elected', role === 'leader' && term > 1);
    if (phase !== 'halted') return;
    this.#world.sometimes('a replica halted');
    this.#startAgain(host);
  }

  /** A host restarts after a transient disk error and stays out of service with a corrupt log. */
  #onFailure(host: SimHost, error: DwcpError): void {
    const isDamage = error.code === 'ERR_DWCP_CORRUPT';
    if (isDamage && !this.damaged.has(host)) {
      this.#world.violate('log-recovery', `${host.name} refuses its own log: ${error.message}`);
    }
    this.#world.sometimes('a damaged log was refused', isDamage);
    if (isDamage) this.refused.set(host.name, error.message);
    else this.#startAgain(host);
  }

  #startAgain(host: SimHost): void {
    const { incarnation } = host;
    const world = this.#world;
    const atUs = world.nowUs + host.random('start again').between(...START_AGAIN_US);
    world.schedule(atUs, 'start again', host.name, null, () => {
      if (host.incarnation !== incarnation || !host.up) return;
      host.crash();
      host.restart();
      this.boot(host);
    });
  }
}

const HASHING_US = 300_000;

/** Hashes large data as a real host does: the result comes later. */
export function digestOf(host: SimHost): SnapshotHasher {
  const inSlices: SnapshotHasher['hashIncrementally'] = (parts, into, done) => {
    host.clock.setTimer(host.clock.nowUs() + HASHING_US, () => {
      const data = concatBytes(parts);
      into?.set(data);
      done(sha256(data));
    });
  };
  return Object.assign((data: Uint8Array) => sha256(data), { hashIncrementally: inSlices });
}

export function randomOf(host: SimHost): Random {
  const bytes = host.random('bytes');
  return {
    stream: (label) => host.random(label),
    bytes: (count) => Uint8Array.from({ length: count }, () => bytes.below(256)),
  };
}
