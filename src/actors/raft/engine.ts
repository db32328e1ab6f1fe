/**
 * Adapts Raft to the consensus engine interface. A host that is a voter when the log begins runs a
 * replica. Any other host follows the log through a voter, and gets a replica when an operator
 * promotes it.
 */

import { founder, joiner } from '../../protocols/raft/fresh.ts';
import type { OpenedRaftLog, OpenRaftLog } from '../../protocols/raft/log-storage.ts';
import type { Configuration, Restored } from '../../protocols/raft/types.ts';
import { succeeded } from '../../util/errors.ts';
import type { AppliedHooks } from '../consensus/applied-log.ts';
import {
  type Engine,
  type EngineParts,
  type EngineWiring,
  type EraPlace,
  groupOf,
  type OpenedEngine,
} from '../consensus/engine.ts';
import { keepInitialVoters, keepSeat, type OwnerSeat } from '../consensus/owner-records.ts';
import type { ActorRef } from '../host/system.ts';
import { SnapshotCourier } from './courier.ts';
import { followerActor } from './following/follower.ts';
import { Member } from './following/member.ts';
import type { ReplicaMessage } from './messages.ts';
import { timingFor } from './options.ts';
import { spawnReplica } from './replica.ts';

export interface RaftParts extends EngineParts {
  /** Opens the Raft log. The replica that uses the log closes it. */
  readonly openRaftLog: OpenRaftLog;
}

type RaftOptions = RaftParts & EraPlace & EngineWiring;

export const raftEngine: Engine<RaftParts> = (parts, place, done) => {
  const { initialVoters, first, namesake, seat } = place;
  const voters = first.hosts.list().filter((host) => host.seat === 'voter');
  const own = seat ?? voters.find(({ host, number }) => host === parts.host && number !== namesake);
  if (own === undefined) return done(succeeded(following(parts, place, null)));
  const identity = { group: groupOf(initialVoters, parts.digest), replica: own.number };
  const initialState = seat === null ? founder(voters.map(({ number }) => number)) : joiner();
  parts.openRaftLog(first.charter.era.number, identity, initialState, (opened) => {
    if (!opened.ok) return done(opened);
    const log = opened.value;
    if (seat !== null && !hasVote(log.restored, seat.number))
      return done(succeeded(following(parts, place, log)));
    const voting: OpenedEngine = {
      number: own.number,
      isOfNamesake: ({ hosts }) => hosts.numberOf(parts.host) !== own.number,
      spawn: (wiring) =>
        spawnOwnReplica(
          { ...parts, ...place, ...wiring },
          initialVoters,
          seat,
          log,
          wiring.log.hooks(),
        ),
    };
    done(succeeded(voting));
  });
};

function following(parts: RaftParts, place: EraPlace, log: OpenedRaftLog | null): OpenedEngine {
  return {
    number: place.seat?.number ?? null,
    isOfNamesake: ({ hosts }) =>
      place.namesake !== null && hosts.numberOf(parts.host) === place.namesake,
    spawn: (wiring) => new Following({ ...parts, ...place, ...wiring }, log).member,
  };
}

/** Whether replica `number` is a voter in the latest configuration of its own log. */
function hasVote({ snapshot, entries }: Restored, number: number): boolean {
  const newest = entries.findLast((entry) => entry.kind === 'configuration');
  const { voters, votersOutgoing }: Configuration =
    newest?.kind === 'configuration' ? newest.configuration : snapshot.configuration;
  return voters.has(number) || votersOutgoing.has(number);
}

function spawnOwnReplica(
  options: RaftOptions,
  initialVoters: readonly string[],
  seat: OwnerSeat | null,
  log: OpenedRaftLog,
  hooks: AppliedHooks,
): ActorRef<ReplicaMessage> {
  const { digest, random, electionMs, report } = options;
  const group = groupOf(initialVoters, digest);
  const spawn = (send: RaftOptions['send']): ActorRef<ReplicaMessage> =>
    spawnReplica(options.actors, {
      group,
      self: options.host,
      members: initialVoters,
      log,
      digest,
      random,
      timing: timingFor(electionMs),
      send,
      report,
      ...hooks,
      reconfiguration: hooks.application,
      ...(seat === null ? {} : { number: seat.number, numbers: seat.hosts }),
    });
  const { carrier } = log;
  if (carrier === undefined) return spawn(options.send);
  const isKnown = (peer: string): boolean => options.log.machine.hosts.get(peer) !== null;
  return new SnapshotCourier(
    { group, send: options.send, report, log: log.log, carrier, isKnown },
    spawn,
  );
}

/** Runs a non-voting host, and starts its replica if it is promoted. */
class Following {
  readonly member: Member;
  readonly #options: RaftOptions;
  #initialVoters: readonly string[];
  /**
   * True once this host has begun to open its Raft log as a replica, which it does at most once.
   */
  #hasReplica = false;

  constructor(options: RaftOptions, log: OpenedRaftLog | null) {
    this.#options = options;
    const { initialVoters, seat } = options;
    this.#initialVoters = initialVoters;
    const { digest, random, send, report } = options;
    const hooks = options.log.hooks();
    const follower = followerActor({
      self: options.host,
      digest,
      random,
      send,
      report,
      application: hooks.application,
      group: initialVoters.length === 0 ? null : groupOf(initialVoters, digest),
      onInitialVoters: (named) => this.#heardOf(named),
      onStatus: hooks.onStatus,
      onApplied: (index) => {
        hooks.onApplied(index);
        this.#lookForSeat();
      },
    });
    this.member = new Member(options.actors.spawn(follower));
    if (log !== null && seat !== null) this.#learn(seat, log);
  }

  #heardOf(initialVoters: readonly string[]): void {
    if (this.#initialVoters.length > 0) return;
    this.#initialVoters = initialVoters;
    this.#options.log.machine.hosts.bootstrapWith(initialVoters);
    keepInitialVoters(this.#options.storage, initialVoters, (kept) => {
      if (!kept.ok) this.#options.onHalt(kept.error);
    });
  }

  #lookForSeat(): void {
    const { machine } = this.#options.log;
    const { hosts } = machine;
    const own = hosts.get(this.#options.host);
    if (this.#hasReplica || own === null || own.seat === 'none') return;
    if (own.number === this.#options.namesake) return;
    // Wait until the log has recorded the current start of this agent. Before that, the promotion
    // may be meant for an earlier data directory of this host that has since been wiped.
    if (machine.bootOf(own.host)?.nonce !== this.#options.nonce) return;
    this.#hasReplica = true;
    const { storage, digest, openRaftLog, onHalt } = this.#options;
    const { number } = own;
    const era = this.#options.first.charter.era.number;
    const seat = {
      era,
      number,
      hosts: hosts.list().map(({ host, number: its }) => ({ host, number: its })),
    };
    keepSeat(storage, seat, (kept) => {
      if (!kept.ok) return onHalt(kept.error);
      const identity = { group: groupOf(this.#initialVoters, digest), replica: number };
      openRaftLog(era, identity, joiner(), (log) => {
        if (log.ok) this.#learn(seat, log.value);
        else onHalt(log.error);
      });
    });
  }

  #learn(seat: OwnerSeat, log: OpenedRaftLog): void {
    this.#hasReplica = true;
    const { host } = this.#options;
    const hooks = this.#options.log.successor(
      this.#initialVoters,
      ({ hosts }) => hosts.get(host)?.seat === 'voter' && hosts.numberOf(host) === seat.number,
      () => this.#options.actors.stop(this.member.votes()),
    );
    const replica = spawnOwnReplica(this.#options, this.#initialVoters, seat, log, hooks);
    this.member.learns(replica);
  }
}
