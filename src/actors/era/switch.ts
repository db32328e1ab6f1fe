/**
 * Forwards replica messages to whichever consensus engine is currently running, so that senders
 * need not know when it is replaced. It implements `ActorRef` without a mailbox of its own, which
 * saves one hop per commit.
 */
import type { dwcp } from '#wire';
import { encodeAnswer } from '../../protocols/ownership/codec.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import type { ReplicaIdentity } from '../../protocols/ownership/start-verdict.ts';
import { type Completion, succeeded } from '../../util/errors.ts';
import type { AppliedLog } from '../consensus/applied-log.ts';
import type { EngineWiring } from '../consensus/engine.ts';
import type { ReplicaCommand } from '../consensus/messages.ts';
import type { ActorRef, TellResult } from '../host/system.ts';
import type { OpenedEra } from './open.ts';

/**
 * The answer to a command that was pending when the consensus engine was replaced. The proposer
 * then retries it. It may already have run, which is harmless because commands are idempotent.
 */
const ERA_OVER_ANSWER = succeeded(encodeAnswer({ ok: false, code: 'eraOver', vm: null }));

export interface EngineSwitchWiring extends Omit<EngineWiring, 'log'> {
  /** While this returns false, the engine's messages are dropped in both directions. */
  readonly mayVote: () => boolean;
}

export class EngineSwitch implements ActorRef<ReplicaCommand> {
  readonly path = '/engine';
  readonly incarnation = 0;
  readonly linkedPeers: Set<string> = new Set();
  readonly #wiring: EngineSwitchWiring;
  readonly #pendingProposals = new Set<Completion<Uint8Array>>();
  readonly #actorStopCallbacks: (() => void)[] = [];
  #era: OpenedEra;
  #activeEngine: { readonly log: AppliedLog; readonly engine: ActorRef<ReplicaCommand> } | null =
    null;

  constructor(era: OpenedEra, wiring: EngineSwitchWiring) {
    this.#era = era;
    this.#wiring = wiring;
  }

  get era(): OpenedEra {
    return this.#era;
  }

  get replicaIdentity(): ReplicaIdentity | null {
    const { engine, eraConfiguration } = this.#era;
    return engine.replicaNumber === null
      ? null
      : { number: engine.replicaNumber, ...eraConfiguration };
  }

  listsEarlierSameNameHost(machine: OwnershipMachine): boolean {
    return this.#era.engine.listsEarlierSameNameHost(machine);
  }

  start(log: AppliedLog): this {
    const { era } = this.#era.eraConfiguration;
    const { send, mayVote } = this.#wiring;
    const engine = this.#era.engine.spawn({
      ...this.#wiring,
      log,
      actors: this.#actorHostForEra(era),
      send: (peer, envelope) => {
        if (!mayVote() || (log.divergedAt !== null && carriesReplicatedState(envelope))) return;
        // Append the era number to the address, so that only the peer's engine for the same log
        // gets the message. Era 1 has no suffix.
        send(peer, era === 1 ? envelope : { ...envelope, to: `${envelope.to}/${era}` });
      },
    });
    this.#activeEngine = engine === null ? null : { log, engine };
    for (const peer of this.linkedPeers) engine?.tell({ type: 'linkUp', peer });
    return this;
  }

  switchToEra(era: OpenedEra, log: AppliedLog): void {
    for (const done of this.#pendingProposals) done(ERA_OVER_ANSWER);
    for (const stop of this.#actorStopCallbacks.splice(0)) stop();
    this.#era = era;
    log.beginEra(era.eraStart);
    this.start(log);
  }

  tell(message: ReplicaCommand): TellResult {
    if (message.type === 'propose') return this.#propose(message);
    if (message.type === 'linkUp') this.linkedPeers.add(message.peer);
    if (message.type === 'linkDown') this.linkedPeers.delete(message.peer);
    if (message.type === 'envelope') {
      const era = Number(message.envelope.to.split('/')[2] ?? 1);
      if (era !== this.#era.eraConfiguration.era || !this.#wiring.mayVote()) return 'dead';
    }
    return this.#activeEngine?.engine.tell(message) ?? 'dead';
  }

  #propose(message: ReplicaCommand & { type: 'propose' }): TellResult {
    if (
      this.#activeEngine === null ||
      this.#activeEngine.log.machine.eraVoting.passedProposal !== null
    ) {
      message.done(ERA_OVER_ANSWER);
      return 'accepted';
    }
    const done: Completion<Uint8Array> = (outcome) => {
      if (this.#pendingProposals.delete(done)) message.done(outcome);
    };
    const tellResult = this.#activeEngine.engine.tell({ ...message, done });
    if (tellResult === 'accepted') this.#pendingProposals.add(done);
    return tellResult;
  }

  #actorHostForEra(era: number): EngineWiring['actors'] {
    const { actors } = this.#wiring;
    return {
      stop: (ref) => actors.stop(ref),
      spawn: (options) => {
        const ref = actors.spawn({ ...options, name: `${options.name}.${era}` });
        // Opening a log is asynchronous, so an engine may spawn an actor after the engine has been
        // replaced. Stop such an actor at once.
        if (era === this.#era.eraConfiguration.era)
          this.#actorStopCallbacks.push(() => actors.stop(ref));
        else actors.stop(ref);
        return ref;
      },
    };
  }
}

/**
 * Whether a message carries replicated state, such as a snapshot. Raft peers accept these without
 * verification, so a host whose state has diverged must not send them.
 */
function carriesReplicatedState({ raftMessage, raftFollowed }: dwcp.IEnvelope): boolean {
  return Boolean(raftMessage?.snapshotOffer ?? raftMessage?.snapshotChunk ?? raftFollowed);
}
