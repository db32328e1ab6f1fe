/**
 * Adapts Raft to the consensus engine interface. A host that is a voter when the log begins runs a
 * replica. Any other host follows the log through a voter, and gets a replica when an operator
 * promotes it.
 */

import type { Configuration } from '../../protocols/raft/data.ts';
import { founder, joiner } from '../../protocols/raft/fresh.ts';
import type { RaftLimits } from '../../protocols/raft/limits.ts';
import type { OpenedRaftLog, OpenRaftLog } from '../../protocols/raft/log-storage.ts';
import type { Restored } from '../../protocols/raft/types.ts';
import { succeeded } from '../../util/errors.ts';
import type { OwnershipReplicaHooks } from '../consensus/applied-log.ts';
import {
  consensusGroupNameOf,
  type Engine,
  type EngineDependencies,
  type EngineWiring,
  type EraMembership,
  type OpenedEngine,
} from '../consensus/engine.ts';
import {
  type StoredReplicaIdentity,
  saveReplicaIdentity,
  storeInitialVoters,
} from '../consensus/owner-records.ts';
import type { ActorRef } from '../host/system.ts';
import { BulkSnapshotRouter } from './bulk-snapshot-router.ts';
import { followerActor } from './following/follower.ts';
import { ReplicaRouter } from './following/replica-router.ts';
import type { ReplicaMessage } from './messages.ts';
import { timingFor } from './options.ts';
import { spawnReplica } from './replica.ts';

export interface RaftDependencies extends EngineDependencies {
  /** Opens the Raft log. The replica that uses the log closes it. */
  readonly openRaftLog: OpenRaftLog;
  readonly raftLimits?: Partial<RaftLimits> | undefined;
}

type RaftOptions = RaftDependencies & EraMembership & EngineWiring;

export const raftEngine: Engine<RaftDependencies> = (dependencies, eraMembership, done) => {
  const {
    initialVoters,
    initialState: first,
    namesakeReplicaNumber,
    replicaIdentity,
  } = eraMembership;
  const voters = first.hosts.list().filter((host) => host.role === 'voter');
  const ownHostEntry =
    replicaIdentity ??
    voters.find(
      ({ host, number }) => host === dependencies.host && number !== namesakeReplicaNumber,
    );
  if (ownHostEntry === undefined)
    return done(succeeded(followerEngine(dependencies, eraMembership, null)));
  const identity = {
    group: consensusGroupNameOf(initialVoters, dependencies.digest),
    replica: ownHostEntry.number,
  };
  const initialState =
    replicaIdentity === null ? founder(voters.map(({ number }) => number)) : joiner();
  dependencies.openRaftLog(first.eraVoting.era.number, identity, initialState, (opened) => {
    if (!opened.ok) return done(opened);
    const log = opened.value;
    if (replicaIdentity !== null && !isVoterInOwnLog(log.restored, replicaIdentity.number))
      return done(succeeded(followerEngine(dependencies, eraMembership, log)));
    const voterEngine: OpenedEngine = {
      replicaNumber: ownHostEntry.number,
      listsEarlierSameNameHost: ({ hosts }) =>
        hosts.hostNumberOf(dependencies.host) !== ownHostEntry.number,
      spawn: (wiring) =>
        spawnOwnReplica(
          { ...dependencies, ...eraMembership, ...wiring },
          initialVoters,
          replicaIdentity,
          log,
          wiring.log.activeStateHooks(),
        ),
    };
    done(succeeded(voterEngine));
  });
};

function followerEngine(
  dependencies: RaftDependencies,
  eraMembership: EraMembership,
  log: OpenedRaftLog | null,
): OpenedEngine {
  return {
    replicaNumber: eraMembership.replicaIdentity?.number ?? null,
    listsEarlierSameNameHost: ({ hosts }) =>
      eraMembership.namesakeReplicaNumber !== null &&
      hosts.hostNumberOf(dependencies.host) === eraMembership.namesakeReplicaNumber,
    spawn: (wiring) =>
      new NonVotingHost({ ...dependencies, ...eraMembership, ...wiring }, log).member,
  };
}

/** Whether replica `number` is a voter in the latest configuration of its own log. */
function isVoterInOwnLog({ snapshot, entries }: Restored, number: number): boolean {
  const latestConfigEntry = entries.findLast((entry) => entry.kind === 'configuration');
  const { voters, votersOutgoing }: Configuration =
    latestConfigEntry?.kind === 'configuration'
      ? latestConfigEntry.configuration
      : snapshot.configuration;
  return voters.has(number) || votersOutgoing.has(number);
}

function spawnOwnReplica(
  options: RaftOptions,
  initialVoters: readonly string[],
  replicaIdentity: StoredReplicaIdentity | null,
  log: OpenedRaftLog,
  hooks: OwnershipReplicaHooks,
): ActorRef<ReplicaMessage> {
  const { digest, random, electionMs, report } = options;
  const group = consensusGroupNameOf(initialVoters, digest);
  const spawn = (send: RaftOptions['send']): ActorRef<ReplicaMessage> =>
    spawnReplica(options.actors, {
      group,
      self: options.host,
      members: initialVoters,
      log,
      digest,
      random,
      timing: timingFor(electionMs),
      limits: options.raftLimits ?? {},
      send,
      report,
      ...hooks,
      membershipMachine: hooks.application,
      ...(replicaIdentity === null
        ? {}
        : { number: replicaIdentity.number, numbers: replicaIdentity.hosts }),
    });
  const { carrier } = log;
  if (carrier === undefined) return spawn(options.send);
  const isClusterMember = (peer: string): boolean => options.log.machine.hosts.get(peer) !== null;
  return new BulkSnapshotRouter(
    { group, send: options.send, report, log: log.log, carrier, isClusterMember },
    spawn,
  );
}

/** Runs a non-voting host, and starts its replica if it is promoted. */
class NonVotingHost {
  readonly member: ReplicaRouter;
  readonly #options: RaftOptions;
  #initialVoters: readonly string[];
  /**
   * True once this host has begun to open its Raft log as a replica, which it does at most once.
   */
  #hasReplica = false;

  constructor(options: RaftOptions, log: OpenedRaftLog | null) {
    this.#options = options;
    const { initialVoters, replicaIdentity } = options;
    this.#initialVoters = initialVoters;
    const { digest, random, send, report } = options;
    const hooks = options.log.activeStateHooks();
    const follower = followerActor({
      self: options.host,
      digest,
      random,
      send,
      report,
      application: hooks.application,
      group: initialVoters.length === 0 ? null : consensusGroupNameOf(initialVoters, digest),
      onInitialVoters: (initialVoters) => this.#learnInitialVoters(initialVoters),
      onStatus: hooks.onStatus,
      onApplied: (index) => {
        hooks.onApplied(index);
        this.#checkForPromotion();
      },
    });
    this.member = new ReplicaRouter(options.actors.spawn(follower));
    if (log !== null && replicaIdentity !== null) this.#startLearner(replicaIdentity, log);
  }

  #learnInitialVoters(initialVoters: readonly string[]): void {
    if (this.#initialVoters.length > 0) return;
    this.#initialVoters = initialVoters;
    this.#options.log.machine.hosts.bootstrapWith(initialVoters);
    storeInitialVoters(this.#options.storage, initialVoters, (stored) => {
      if (!stored.ok) this.#options.onHalt(stored.error);
    });
  }

  #checkForPromotion(): void {
    const { machine } = this.#options.log;
    const { hosts } = machine;
    const ownHostEntry = hosts.get(this.#options.host);
    if (this.#hasReplica || ownHostEntry === null || ownHostEntry.role === 'none') return;
    if (ownHostEntry.number === this.#options.namesakeReplicaNumber) return;
    // Wait until the log has recorded the current start of this agent. Before that, the promotion
    // may be meant for an earlier data directory of this host that has since been wiped.
    if (machine.lastBootOf(ownHostEntry.host)?.nonce !== this.#options.nonce) return;
    this.#hasReplica = true;
    const { storage, digest, openRaftLog, onHalt } = this.#options;
    const { number } = ownHostEntry;
    const era = this.#options.initialState.eraVoting.era.number;
    const replicaIdentity = {
      era,
      number,
      hosts: hosts.list().map(({ host, number: hostNumber }) => ({ host, number: hostNumber })),
    };
    saveReplicaIdentity(storage, replicaIdentity, (stored) => {
      if (!stored.ok) return onHalt(stored.error);
      const identity = {
        group: consensusGroupNameOf(this.#initialVoters, digest),
        replica: number,
      };
      openRaftLog(era, identity, joiner(), (log) => {
        if (log.ok) this.#startLearner(replicaIdentity, log.value);
        else onHalt(log.error);
      });
    });
  }

  #startLearner(replicaIdentity: StoredReplicaIdentity, log: OpenedRaftLog): void {
    this.#hasReplica = true;
    const { host } = this.#options;
    const hooks = this.#options.log.createNextReplicaHooks(
      this.#initialVoters,
      ({ hosts }) =>
        hosts.get(host)?.role === 'voter' && hosts.hostNumberOf(host) === replicaIdentity.number,
      () => this.#options.actors.stop(this.member.promoteLearner()),
    );
    const replica = spawnOwnReplica(
      this.#options,
      this.#initialVoters,
      replicaIdentity,
      log,
      hooks,
    );
    this.member.setLearner(replica);
  }
}
