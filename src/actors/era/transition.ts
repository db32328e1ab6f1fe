/**
 * Moves this host from one era (a period with one consensus engine and one log) to the next. This
 * actor performs the I/O for the state machine in `protocols/consensus/era-transition.ts`.
 */

import { dwcp } from '#wire';
import {
  EraTransition,
  type EraTransitionInput,
  type InheritedState,
} from '../../protocols/consensus/era-transition.ts';
import { applyMembershipChange } from '../../protocols/ownership/era-voting.ts';
import { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, type Outcome, succeeded } from '../../util/errors.ts';
import { tryDecode } from '../../util/protobuf.ts';
import { type AppliedLog, createInitialMachine } from '../consensus/applied-log.ts';
import { RestartNeededError } from '../consensus/cluster-errors.ts';
import { consensusGroupNameOf, type EngineWiring } from '../consensus/engine.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { Keyring, OpenedKeys } from '../pbft/options.ts';
import type { PeerEvent } from '../router.ts';
import { type EraDependencies, type OpenedEra, type OpenedGroup, openEra } from './open.ts';
import { storeEra } from './record.ts';
import type { EngineSwitch } from './switch.ts';

export const ERA_ACTOR_PATH = 'era';

export interface EraTransitionActorOptions
  extends EraDependencies,
    Pick<EngineWiring, 'send' | 'report' | 'onHalt'> {
  readonly boot: OpenedGroup['boot'];
  readonly log: AppliedLog;
  readonly engineSwitch: EngineSwitch;
}

/** Begins the next era from `machine`, without a quorum. Completes once that is durable. */
interface ForceEraRequest {
  readonly type: 'force';
  readonly machine: OwnershipMachine;
  readonly done: Completion<void>;
}

/** Lets the answer to `dwcp group recover` reach the operator before the agent restarts. */
const AGENT_RESTART_DELAY_US = 300_000;

type EraTransitionMessage =
  | PeerEvent
  | ForceEraRequest
  | { readonly type: 'keptForced'; readonly outcome: Outcome<void> }
  | { readonly type: 'ended' | 'timer' | 'restart' }
  | { readonly type: 'keys'; readonly outcome: Outcome<OpenedKeys> }
  | { readonly type: 'opened'; readonly outcome: Outcome<OpenedEra> };

type Context = ActorContext<EraTransitionMessage>;

export function eraTransitionActor(
  options: EraTransitionActorOptions,
): SpawnOptions<EraTransitionActor, EraTransitionMessage> {
  return {
    name: 'successor',
    mailboxLimit: 4096,
    initialState: (context) => new EraTransitionActor(options, context),
    behavior: receive,
  };
}

class EraTransitionActor {
  readonly #options: EraTransitionActorOptions;
  /**
   * The state machine that moves this host to a new log, and its signing keys. Null until the
   * cluster first changes its consensus engine or PBFT voters, so the keys are loaded only if
   * needed.
   */
  #activeTransition: { readonly core: EraTransition; readonly signer: Keyring } | null = null;
  #hasRequestedKeys = false;
  #forceRequest: ForceEraRequest | null = null;
  /** Buffers each peer's latest message while the keys are loading. */
  readonly #bufferedInputs = new Map<string, EraTransitionInput>();

  constructor(options: EraTransitionActorOptions, context: Context) {
    this.#options = options;
    let lastEndedEraNumber = 0;
    const checkForNewEra = (): void => {
      const { era, passedProposal } = options.log.machine.eraVoting;
      if (passedProposal === null || era.number === lastEndedEraNumber) return;
      lastEndedEraNumber = era.number;
      // Send this actor the message through `completion`, because a full mailbox would drop an
      // ordinary message.
      context.completion<void>(() => ({ type: 'ended' }))(succeeded(undefined));
    };
    options.log.entryListeners.push(checkForNewEra);
    context.effect(checkForNewEra);
    if (options.engineSwitch.era.eraConfiguration.era > 1) this.#openKeysOnce(context);
  }

  receive(message: EraTransitionMessage, context: Context): void {
    switch (message.type) {
      case 'ended':
        this.#openKeysOnce(context);
        return this.#handOverIfEraEnded(context);
      case 'envelope':
        return this.#onMessage(message.peer, message.envelope, context);
      case 'keys':
        if (!message.outcome.ok) return this.#options.onHalt(message.outcome.error);
        return this.#run(message.outcome.value.keyring, context);
      case 'opened':
        if (!message.outcome.ok) return this.#options.onHalt(message.outcome.error);
        return this.#onEraEntered(message.outcome.value, context);
      case 'force':
        this.#forceRequest = message;
        this.#openKeysOnce(context);
        return this.#beginForcedHandOver(context);
      case 'keptForced':
        this.#forceRequest?.done(message.outcome);
        if (!message.outcome.ok) return this.#options.onHalt(message.outcome.error);
        return context.setTimer('restart', context.nowUs() + AGENT_RESTART_DELAY_US, {
          type: 'restart',
        });
      case 'restart':
        return this.#options.onHalt(new RestartNeededError('its cluster was recovered'));
      case 'timer':
        return this.#step({ type: 'timer' }, context);
      default:
        return this.#step(message, context);
    }
  }

  #onMessage(peer: string, { body }: dwcp.Envelope, context: Context): void {
    const message = body && tryDecode(dwcp.EraMessage, body);
    if (message === null) return;
    const input = { type: 'message', peer, message } as const;
    if (this.#activeTransition !== null) return this.#step(input, context);
    this.#bufferedInputs.set(peer, input);
    this.#openKeysOnce(context);
  }

  #openKeysOnce(context: Context): void {
    if (this.#hasRequestedKeys) return;
    this.#hasRequestedKeys = true;
    const { pbft, log, digest } = this.#options;
    const done = context.completion<OpenedKeys>((outcome) => ({ type: 'keys', outcome }));
    pbft.openKeys(consensusGroupNameOf(log.machine.hosts.initialVoters, digest), done);
  }

  #run(signer: Keyring, context: Context): void {
    const { host: self, engineSwitch, digest } = this.#options;
    const { eraConfiguration, record: inheritedState } = engineSwitch.era;
    this.#activeTransition = {
      signer,
      core: new EraTransition({
        self,
        eraConfiguration,
        inheritedState,
        signer,
        digest,
      }),
    };
    for (const peer of engineSwitch.linkedPeers) this.#step({ type: 'linkUp', peer }, context);
    for (const input of this.#bufferedInputs.values()) this.#step(input, context);
    this.#bufferedInputs.clear();
    this.#handOverIfEraEnded(context);
    this.#beginForcedHandOver(context);
  }

  #beginForcedHandOver(context: Context): void {
    if (this.#forceRequest === null) return;
    const { host, digest } = this.#options;
    const { machine } = this.#forceRequest;
    const state = machine.encode();
    const handOver = {
      initialVoters: machine.hosts.initialVoters,
      era: machine.eraVoting.era.number,
      engine: 'raft',
      voters: machine.hosts.voters(),
      signers: [host],
      digest: digest(state),
      stateBytes: state.length,
      isForced: true,
    } as const;
    this.#step({ type: 'forced', handOver, state }, context);
  }

  #handOverIfEraEnded(context: Context): void {
    const { log, digest } = this.#options;
    const { eraVoting, hosts } = log.machine;
    if (eraVoting.passedProposal === null) return;
    const state = log.machine.encode();
    const handOver = {
      initialVoters: hosts.initialVoters,
      era: eraVoting.era.number + 1,
      engine: eraVoting.passedProposal.engine,
      voters: applyMembershipChange(hosts.voters(), eraVoting.passedProposal),
      signers: hosts.voters(),
      digest: digest(state),
      stateBytes: state.length,
    };
    this.#step({ type: 'ended', handOver, state }, context);
  }

  #step(input: EraTransitionInput, context: Context): void {
    for (const effect of this.#activeTransition?.core.step({ ...input, nowUs: context.nowUs() }) ??
      []) {
      if (effect.type === 'enter') this.#enterEra(effect.inheritedState, context);
      else if (effect.type === 'setTimer')
        context.setTimer('again', effect.atUs, { type: 'timer' });
      else {
        const body = dwcp.EraMessage.encode(effect.message).finish();
        this.#options.send(effect.peer, { from: ERA_ACTOR_PATH, to: ERA_ACTOR_PATH, body });
      }
    }
  }

  #enterEra(inheritedState: InheritedState, context: Context): void {
    const eraConfiguration = inheritedState.chain.at(-1)?.handOver;
    assert(eraConfiguration !== undefined, 'entering an era needs a certificate');
    const record = {
      ...inheritedState,
      namesake: this.#findNamesakeReplicaNumber(
        eraConfiguration.initialVoters,
        inheritedState.state,
      ),
    };
    const { storage, boot, log, engineSwitch } = this.#options;
    const isForced = inheritedState.chain.some(
      ({ handOver }) => handOver.isForced && handOver.era > engineSwitch.era.eraConfiguration.era,
    );
    // A recovery changes epochs under running migrations and starts. A restart ends all of those,
    // and checks every VM against the log. A host that has never been a member has none, and
    // restarts only if the recovery is its own.
    if (isForced && (boot.isJoined || log.hasCaughtUp || this.#forceRequest !== null)) {
      const stored = context.completion<void>((outcome) => ({ type: 'keptForced', outcome }));
      return storeEra(storage, record, stored);
    }
    const opened = context.completion<OpenedEra>((outcome) => ({ type: 'opened', outcome }));
    storeEra(storage, record, (stored) => {
      if (stored.ok) openEra(this.#options, record, eraConfiguration, null, opened);
      else opened(stored);
    });
  }

  /**
   * The replica number of an earlier host that had this host's name, or null. If this host has
   * never joined, any record of its name in the state must belong to such a host.
   */
  #findNamesakeReplicaNumber(
    initialVoters: readonly string[],
    lastState: Uint8Array,
  ): number | null {
    const { host, boot, log } = this.#options;
    const initialState = createInitialMachine({ initialVoters, stateAfterLastEntry: lastState });
    const isThisBootRecorded = [initialState, log.machine].some(
      (machine) => machine.lastBootOf(host)?.nonce === boot.nonce,
    );
    const hasNameBeenUsed =
      initialState.lastBootOf(host) !== null ||
      initialState.hosts.wasDismissed(host) ||
      (initialState.eraVoting.era.engine === 'raft' &&
        this.#hadOtherVoterKey(initialVoters, lastState));
    return hasNameBeenUsed && !isThisBootRecorded && !boot.isJoined
      ? initialState.hosts.hostNumberOf(host)
      : null;
  }

  /**
   * Whether the previous era lists another voting key under this host's name. This detects an
   * earlier host of the same name that became a PBFT voter and never restarted, for which the log
   * records no agent start.
   */
  #hadOtherVoterKey(initialVoters: readonly string[], lastState: Uint8Array): boolean {
    const previousEraState = new OwnershipMachine({ initialVoters });
    previousEraState.restore(lastState);
    const voterKey = previousEraState.eraVoting.era.voterKeys.find(
      ({ nodeId }) => nodeId === this.#options.host,
    );
    return (
      voterKey !== undefined &&
      voterKey.publicKey !== this.#activeTransition?.signer.ownVoterKey.publicKey
    );
  }

  #onEraEntered(era: OpenedEra, context: Context): void {
    const { engineSwitch, log, report } = this.#options;
    assert(this.#activeTransition !== null, 'the era transition core is running');
    engineSwitch.switchToEra(era, log);
    const { number, engine, why } = log.machine.eraVoting.era;
    report(
      { era: number, engine, voters: era.eraConfiguration.voters, why },
      `the cluster now decides by ${engine}, with a new log`,
    );
    this.#run(this.#activeTransition.signer, context);
  }
}
