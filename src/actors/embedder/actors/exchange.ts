/** Routes encoded messages between the embedder's callers, this host's actors and the peers. */
import { UNKNOWN_PEER_REFUSAL } from '../../../protocols/messaging/channel.ts';
import { refusal } from '../../../protocols/messaging/refusal.ts';
import {
  type MessageHeader,
  NO_REPLY_ASK_ID,
  QUEUE_LENGTH_MAX,
  type ReplyOrRefusal,
  type Role,
} from '../../../protocols/messaging/types.ts';
import type { DwcpError } from '../../../util/errors.ts';
import type { ActorHost, ActorRef, TellResult } from '../../host/system.ts';
import type { ProtocolDependencies } from '../../protocols.ts';
import type { PeerEvent } from '../../router.ts';
import { isReadyToServeRole, resolveRole } from './address.ts';
import type { AnyActor } from './define.ts';
import { RefusedTellReporter } from './faults.ts';
import type { Delivery } from './instance.ts';
import { LogBarriers } from './log-barriers.ts';
import { OpenAsks } from './open-asks.ts';
import { Peer } from './peer.ts';
import { NOT_ROLE_HOLDER_REFUSAL, RoleMessageSender } from './role-message-sender.ts';
import { Scheduler } from './scheduler.ts';
import { Supervisor } from './supervisor.ts';

/** The way to the actors of one host. */
interface RouteToHost {
  readonly asks: OpenAsks;
  send(subject: MessageHeader, payload: Uint8Array): void;
}

const NO_ACTOR_REFUSAL = refusal('ERR_DWCP_NO_HANDLER', 'that host runs no such actor');
const TOO_MANY_ASKS_REFUSAL = refusal(
  'ERR_DWCP_LIMIT',
  `${QUEUE_LENGTH_MAX} asks to that host are unanswered`,
);

/**
 * The router calls it directly instead of through a mailbox, which could drop a frame. It runs none
 * of the embedder's code: only the scheduler does.
 */
export class ActorMessageExchange implements ActorRef<PeerEvent> {
  readonly path: string;
  readonly incarnation: number;
  readonly scheduler: Scheduler;
  readonly supervisors: ReadonlyMap<string, Supervisor>;
  readonly roleMail: RoleMessageSender;
  readonly #dependencies: ProtocolDependencies;
  readonly #refusedTellReporter: RefusedTellReporter;
  readonly #localRoute: RouteToHost;
  readonly #peers = new Map<string, Peer>();

  constructor(
    host: ActorHost,
    dependencies: ProtocolDependencies,
    definitions: readonly AnyActor[],
  ) {
    const scheduler = new Scheduler(host);
    this.path = scheduler.actor.path;
    this.incarnation = scheduler.actor.incarnation;
    this.scheduler = scheduler;
    const report = (error: DwcpError): void => {
      dependencies.log({ code: error.code }, error.message);
      dependencies.view.events$.next({ type: 'fault', error });
    };
    this.supervisors = new Map(
      definitions.map((definition) => [
        definition.name,
        new Supervisor(definition, scheduler, dependencies.self, report),
      ]),
    );
    this.#dependencies = dependencies;
    this.#refusedTellReporter = new RefusedTellReporter(scheduler, report);
    this.#localRoute = {
      asks: this.#createOpenAsks(dependencies.self),
      send: (subject, payload) =>
        this.#deliver(subject, this.createLocalDelivery(subject, payload)),
    };
    this.roleMail = new RoleMessageSender({
      scheduler,
      barriers: new LogBarriers(dependencies, () => this.roleMail.retryWaitingMessages()),
      resolve: (role) => resolveRole(role, dependencies),
      requestLinkIfDown: (to) => this.#requestLinkIfDown(to),
      send: (to, { actor, payload, role, isTell }, onAnswer) =>
        this.ask(to, { actor, role: { ...role, isTell } }, payload, onAnswer),
    });
    dependencies.applied.entryListeners.push(() => this.roleMail.retryWaitingMessages());
  }

  tell(event: PeerEvent): TellResult {
    this.#peer(event.peer).receive(event);
    if (event.type === 'linkUp') this.roleMail.retryWaitingMessages();
    return 'accepted';
  }

  send(host: string | Role, actor: string, payload: Uint8Array): void {
    if (typeof host !== 'string') {
      const onAnswer = (answer: ReplyOrRefusal, to: string): void => {
        if (!(answer instanceof Uint8Array)) this.#refusedTellReporter.report(actor, to, answer);
      };
      return this.roleMail.send({ role: host, actor, payload, isTell: true, onAnswer });
    }
    const route = this.#routeTo(host);
    if (route === null) this.#refusedTellReporter.report(actor, host, UNKNOWN_PEER_REFUSAL);
    else route.send({ actor, ask: NO_REPLY_ASK_ID }, payload);
  }

  /** Calls `onAnswer` once, unless the returned function is called first. */
  ask(
    host: string,
    subject: Omit<MessageHeader, 'ask'>,
    payload: Uint8Array,
    onAnswer: (answer: ReplyOrRefusal) => void,
  ): () => void {
    // A caller that retries a refusal at once would otherwise never let the event loop turn.
    const settle = (answer: ReplyOrRefusal): void =>
      answer instanceof Uint8Array
        ? onAnswer(answer)
        : this.scheduler.defer(() => onAnswer(answer));
    const route = this.#routeTo(host);
    const ask = route?.asks.open(settle) ?? null;
    if (route === null || ask === null) {
      settle(route === null ? UNKNOWN_PEER_REFUSAL : TOO_MANY_ASKS_REFUSAL);
      return () => {};
    }
    route.send({ ...subject, ask }, payload);
    return () => route.asks.forget(ask);
  }

  createLocalDelivery(subject: MessageHeader, payload: Uint8Array): Delivery {
    const answer = (reply: ReplyOrRefusal): void => this.#localRoute.asks.onAnswer(subject, reply);
    return {
      from: this.#dependencies.self,
      payload,
      isAsk: subject.ask !== NO_REPLY_ASK_ID,
      answer,
    };
  }

  #deliver({ actor, role }: MessageHeader, delivery: Delivery): void {
    const supervisor = this.supervisors.get(actor);
    if (supervisor === undefined) return delivery.answer(NO_ACTOR_REFUSAL);
    if (role === undefined) return supervisor.deliver(delivery);
    // The role may pass to another host while the message is in the mailbox.
    const admit = (): boolean => {
      const resolution = resolveRole(role, this.#dependencies);
      const holdsRole =
        'host' in resolution &&
        resolution.host === this.#dependencies.self &&
        isReadyToServeRole(role, this.#dependencies);
      if (!holdsRole) delivery.answer(NOT_ROLE_HOLDER_REFUSAL);
      // Deferred, so that the refusal of a tell that cannot be decoded comes first.
      else if (role.isTell) this.scheduler.defer(() => delivery.answer(new Uint8Array()));
      return holdsRole;
    };
    supervisor.deliver({ ...delivery, isAsk: !role.isTell, admit });
  }

  #requestLinkIfDown(host: string): boolean {
    const { self, group } = this.#dependencies;
    if (host === self || this.#peers.get(host)?.isLinked || !group.mayBeMember(host)) return false;
    group.needLink(host);
    return true;
  }

  #routeTo(host: string): RouteToHost | null {
    const { self, group } = this.#dependencies;
    if (host === self) return this.#localRoute;
    return group.mayBeMember(host) ? this.#peer(host) : null;
  }

  #peer(host: string): Peer {
    const knownPeer = this.#peers.get(host);
    if (knownPeer !== undefined) return knownPeer;
    const peer: Peer = new Peer({
      host,
      asks: this.#createOpenAsks(host),
      scheduler: this.scheduler,
      group: this.#dependencies.group,
      onUnused: () => void (this.#peers.get(host) === peer && this.#peers.delete(host)),
      deliver: (subject, delivery) => this.#deliver(subject, delivery),
    });
    this.#peers.set(host, peer);
    return peer;
  }

  #createOpenAsks(host: string): OpenAsks {
    return new OpenAsks((actor, refused) => this.#refusedTellReporter.report(actor, host, refused));
  }
}
