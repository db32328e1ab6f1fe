/** Performs the effects of the `ActorChannel` to one peer. */
import { ActorChannel, CHANNEL_TICK_US } from '../../../protocols/messaging/channel.ts';
import type {
  ChannelEffect,
  ChannelInput,
  MessageHeader,
} from '../../../protocols/messaging/types.ts';
import { NO_REPLY_ASK_ID } from '../../../protocols/messaging/types.ts';
import type { ProtocolClusterView } from '../../protocols.ts';
import type { PeerEvent } from '../../router.ts';
import type { Delivery } from './instance.ts';
import type { OpenAsks } from './open-asks.ts';
import type { Scheduler } from './scheduler.ts';

export const ACTORS_PATH_PREFIX = 'actors';

export interface PeerDependencies {
  readonly host: string;
  readonly asks: OpenAsks;
  readonly scheduler: Scheduler;
  readonly group: Pick<ProtocolClusterView, 'needLink' | 'mayBeMember'>;
  /** The peer has no link, and nothing waits for one. */
  readonly onUnused: () => void;
  readonly deliver: (subject: MessageHeader, delivery: Delivery) => void;
}

export class Peer {
  readonly asks: OpenAsks;
  readonly #dependencies: PeerDependencies;
  readonly #channel = new ActorChannel();
  #link: Extract<PeerEvent, { type: 'linkUp' }> | null = null;
  #isLinkRequestTimerSet = false;

  constructor(dependencies: PeerDependencies) {
    this.#dependencies = dependencies;
    this.asks = dependencies.asks;
  }

  get isLinked(): boolean {
    return this.#link !== null;
  }

  /** No message waits for the link, and no ask for its answer. */
  get #isIdle(): boolean {
    return !this.#channel.isWaiting && this.asks.isEmpty;
  }

  send(subject: MessageHeader, payload: Uint8Array): void {
    this.#step({ type: 'send', subject, payload });
    if (!this.#isLinkRequestTimerSet) this.#requestLinkUntilIdle();
  }

  receive(event: PeerEvent): void {
    if (event.type === 'envelope') {
      return this.#step({ type: 'frame', frame: event.envelope.body ?? new Uint8Array() });
    }
    const before = this.#link;
    this.#link = event.type === 'linkUp' ? event : null;
    if (this.#link?.link !== before?.link) this.#step({ type: 'linkDown' });
    if (event.type === 'linkUp') {
      this.#step({ type: 'linkUp' });
    } else if (this.#isIdle) {
      this.#dependencies.onUnused();
    }
  }

  /** Asks for the link now, and again at each tick while a message or an ask is waiting. */
  #requestLinkUntilIdle(): void {
    const { host, scheduler, group, onUnused } = this.#dependencies;
    group.needLink(host);
    this.#isLinkRequestTimerSet = true;
    scheduler.setTimer(`tick ${host}`, CHANNEL_TICK_US, () => {
      this.#isLinkRequestTimerSet = false;
      this.#step({ type: 'tick' });
      if (!group.mayBeMember(host)) this.#step({ type: 'noMember' });
      if (!this.#isIdle) this.#requestLinkUntilIdle();
      else if (this.#link === null) onUnused();
    });
  }

  #step(input: ChannelInput): void {
    const effects = this.#channel.step(input, this.#dependencies.scheduler.nowUs());
    // Frames go first, because a delivery may be refused at once, which steps the channel again.
    for (const effect of effects) {
      if (effect.type === 'transmit')
        this.#link?.send({ to: ACTORS_PATH_PREFIX, body: effect.frame });
    }
    for (const effect of effects) this.#perform(effect);
  }

  #perform(effect: ChannelEffect): void {
    switch (effect.type) {
      case 'answered':
        return this.asks.onAnswer(effect.subject, effect.answer);
      case 'lost':
        return this.asks.refuseAll(effect.refusal);
      case 'deliver': {
        const { session, subject, payload } = effect;
        return this.#dependencies.deliver(subject, {
          from: this.#dependencies.host,
          payload,
          isAsk: subject.ask !== NO_REPLY_ASK_ID,
          answer: (answer) => this.#step({ type: 'answer', session, subject, answer }),
        });
      }
    }
  }
}
