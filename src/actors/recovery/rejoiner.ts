/**
 * The agent's part in `dwcp host rejoin`. A reinstalled or absent host removes the member that had
 * its name, joins as a new host, and takes a vote if the cluster needs one. The VMs of that member
 * stay with the name, and none starts before its process is accounted for.
 *
 *   removing -> joining -> voting -> done
 */

import type { Storage } from '../../ports/storage.ts';
import { encodeCommand } from '../../protocols/ownership/codec.ts';
import { PhaseMachine, type Transitions } from '../../protocols/phases.ts';
import { failed } from '../../util/errors.ts';
import { changeInProgressError } from '../consensus/change-errors.ts';
import type { GroupChangeMessage } from '../consensus/changes.ts';
import { REJOIN_KEY } from '../consensus/owner-records.ts';
import type { SpawnedGroup } from '../era/spawn.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, ActorRef, SpawnOptions } from '../host/system.ts';
import type { PeerAddressBook } from '../membership/peer-address-book.ts';
import type { NodeView } from '../view/view.ts';

export interface RejoinerDependencies extends Pick<SpawnedGroup, 'log' | 'replica' | 'owner'> {
  readonly self: string;
  readonly isJoined: boolean;
  readonly storage: Storage;
  readonly view: NodeView;
  readonly peers: PeerAddressBook;
  readonly changes: ActorRef<GroupChangeMessage>;
}

type Phase = 'removing' | 'joining' | 'voting' | 'done';
type Message = { readonly type: 'poll' | 'answered' };

const TRANSITIONS: Transitions<Phase> = {
  removing: ['joining'],
  joining: ['voting'],
  voting: ['done'],
  done: [],
};
const REJOIN_POLL_INTERVAL_US = 500_000;
const PROPOSAL_TIMEOUT_MS = 5_000;
const VOTER_COUNT_TARGET = 3;

export function rejoinerActor(dependencies: RejoinerDependencies): SpawnOptions<Rejoiner, Message> {
  return {
    name: 'rejoiner',
    mailboxLimit: 1,
    initialState: (context) => new Rejoiner(dependencies, context),
    behavior: receive,
  };
}

class Rejoiner {
  readonly #dependencies: RejoinerDependencies;
  readonly #phases: PhaseMachine<Phase>;

  constructor(dependencies: RejoinerDependencies, context: ActorContext<Message>) {
    this.#dependencies = dependencies;
    this.#phases = new PhaseMachine(
      'rejoining',
      TRANSITIONS,
      dependencies.isJoined ? 'joining' : 'removing',
    );
    this.receive({ type: 'answered' }, context);
  }

  receive({ type }: Message, context: ActorContext<Message>): void {
    if (type === 'poll') return this.#poll(context);
    if (this.#phases.is('done')) return;
    context.setTimer('poll', context.nowUs() + REJOIN_POLL_INTERVAL_US, { type: 'poll' });
  }

  #poll(context: ActorContext<Message>): void {
    const { self: host, log, replica, owner, changes, storage } = this.#dependencies;
    const done = context.completion<unknown>(() => ({ type: 'answered' }));
    const skipRound = (): void => done(failed(changeInProgressError('rejoining')));
    const { hosts, eraVoting } = log.machine;
    const { leader, appliedIndex, commitIndex, voters } = log.group();
    const isRaft = eraVoting.era.engine === 'raft';
    if (!log.hasCaughtUp) context.effect(() => this.#dialUnlinkedPeers());
    if (this.#phases.is('removing')) {
      const hasCurrentLog = leader !== null && appliedIndex > 0 && appliedIndex >= commitIndex;
      // An empty directory has only the engine of the bootstrap, which may have changed since. Under
      // PBFT the voters admit this host in a later era.
      const isAdmitted = leader !== null && eraVoting.era.number > 1;
      if (!(isRaft ? hasCurrentLog : isAdmitted)) return context.effect(skipRound);
      if (isRaft && hosts.has(host)) {
        const command = encodeCommand({ type: 'dismiss', host, isFenced: true });
        const message = { type: 'propose', command, timeoutMs: PROPOSAL_TIMEOUT_MS, done } as const;
        return context.effect(() => void (replica.tell(message) === 'accepted' || skipRound()));
      }
      if (owner.tell({ type: 'mayJoin' }) === 'accepted') this.#phases.enter('joining');
    }
    if (this.#phases.is('joining') && log.hasCaughtUp) this.#phases.enter('voting');
    if (!this.#phases.is('voting')) return context.effect(skipRound);
    const needsAnotherVoter = voters.length < VOTER_COUNT_TARGET || voters.length % 2 === 0;
    if (isRaft && needsAnotherVoter && hosts.get(host)?.role !== 'voter') {
      const message = { type: 'change', change: { type: 'add', host }, done } as const;
      return context.effect(() => void (changes.tell(message) === 'accepted' || skipRound()));
    }
    this.#phases.enter('done');
    context.effect(() => storage.remove(REJOIN_KEY, done));
  }

  /** Hosts forget the address of a removed member, unless their configuration lists it. */
  #dialUnlinkedPeers(): void {
    const { peers, view } = this.#dependencies;
    const unlinkedPeers = peers.opened().filter(({ id }) => !view.links.has(id));
    for (const peer of unlinkedPeers.slice(0, VOTER_COUNT_TARGET)) peers.call(peer, () => {});
  }
}
