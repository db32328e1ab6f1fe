/** `node.actor`: checks and encodes what the embedder sends, and turns answers into promises. */

import type { DwcpNode } from '../../../api/node.ts';
import type { ActorHandle, ActorType } from '../../../api.ts';
import { refusal, refusalError } from '../../../protocols/messaging/refusal.ts';
import {
  NO_REPLY_ASK_ID,
  type ReplyOrRefusal,
  type Role,
} from '../../../protocols/messaging/types.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError, succeeded } from '../../../util/errors.ts';
import type { CallOptions, PendingCalls } from '../../../util/pending-calls.ts';
import type { PeerProtocol, ProtocolDependencies } from '../../protocols.ts';
import { validateCallOptions } from '../call-options.ts';
import type { EmbedderDependencies } from '../dependencies.ts';
import { ActorRestartTracker } from '../restart-tracker.ts';
import { startupGates } from '../startup-gate.ts';
import { describeAddress, validateActorAddress } from './address.ts';
import { decode, encode } from './codec.ts';
import { type AnyActor, checkActors, checkActorType } from './define.ts';
import { ActorMessageExchange } from './exchange.ts';
import { ACTORS_PATH_PREFIX } from './peer.ts';
import type { RoleMessage } from './role-message-sender.ts';
import type { Scheduler } from './scheduler.ts';

const ASK_TIMEOUT_MS = 30_000;

export class EmbedderActors {
  readonly protocols: readonly PeerProtocol[];
  readonly restartTracker: ActorRestartTracker = new ActorRestartTracker();
  readonly #definitions: readonly AnyActor[];
  #messageExchange: ActorMessageExchange | null = null;

  /** `onSpawned` shares the scheduler with the rest of the embedder's code. */
  constructor(
    definitions: readonly AnyActor[],
    onSpawned?: (dependencies: ProtocolDependencies, scheduler: Scheduler) => void,
  ) {
    checkActors(definitions);
    this.#definitions = [...definitions];
    const spawn: PeerProtocol['spawn'] = (host, dependencies) => {
      this.#messageExchange = new ActorMessageExchange(host, dependencies, this.#definitions);
      onSpawned?.(dependencies, this.#messageExchange.scheduler);
      return this.#messageExchange;
    };
    this.protocols = [{ routePrefix: ACTORS_PATH_PREFIX, spawn }];
  }

  stop(): void {
    for (const supervisor of this.#messageExchange?.supervisors.values() ?? []) supervisor.stop();
  }

  start({ node, calls, onException }: EmbedderDependencies): DwcpNode['actor'] {
    const actorExchange = this.#messageExchange;
    assert(actorExchange !== null, "the embedder's protocols have been spawned");
    for (const definition of this.#definitions) {
      const subject = { actor: definition.name, ask: NO_REPLY_ASK_ID };
      actorExchange.supervisors.get(definition.name)?.start({
        node,
        onException,
        restartTracker: this.restartTracker,
        send: (host, message) =>
          createActorHandle(actorExchange, calls, definition, host).tell(message),
        createLocalDelivery: (payload) => actorExchange.createLocalDelivery(subject, payload),
      });
    }
    if (this.#definitions.length > 0) {
      // Jobs run in order, so this one follows every `initialState`.
      const releaseStartupGate = startupGates.get(node)?.hold();
      const runOnce = (): boolean => {
        releaseStartupGate?.();
        return false;
      };
      actorExchange.scheduler.schedule({ runOnce });
    }
    return (type, host = node.id) => {
      checkActorType(type);
      return createActorHandle(actorExchange, calls, type, host);
    };
  }
}

function createActorHandle<Message, Reply>(
  actorExchange: ActorMessageExchange,
  calls: PendingCalls,
  type: ActorType<Message, Reply>,
  address: unknown,
): ActorHandle<Message, Reply> {
  const { name } = type;
  const what = `the message to actor "${name}"`;
  const host = validateActorAddress(name, address);
  return {
    tell(message) {
      if (actorExchange.scheduler.isStopped) {
        throw new DwcpError('ERR_DWCP_CLOSED', `${what} was not sent: the node has stopped`, {
          hint: 'Use the node that the next startNode returns.',
        });
      }
      actorExchange.send(host, name, encode(type.message, message, what));
    },
    async ask(message, options) {
      const payload = encode(type.message, message, what);
      const callOptions = validateCallOptions(options, ASK_TIMEOUT_MS);
      if (typeof host !== 'string')
        return askRole(actorExchange, calls, type, host, payload, callOptions);
      let abandonAsk = (): void => {};
      try {
        const answer = await calls.begin<ReplyOrRefusal>((done) => {
          abandonAsk = actorExchange.ask(host, { actor: name }, payload, (reply) =>
            done(succeeded(reply)),
          );
        }, callOptions);
        return decodeReplyOrThrow(type, host, answer);
      } finally {
        abandonAsk();
      }
    },
  };
}

async function askRole<Reply>(
  { roleMail }: ActorMessageExchange,
  calls: PendingCalls,
  type: ActorType<unknown, Reply>,
  role: Role,
  payload: Uint8Array,
  options: CallOptions,
): Promise<Reply> {
  let message: RoleMessage | undefined;
  const answerPromise = calls.begin<{ readonly answer: ReplyOrRefusal; readonly to: string }>(
    (done) => {
      const onAnswer = (answer: ReplyOrRefusal, to: string): void =>
        done(succeeded({ answer, to }));
      message = { role, actor: type.name, payload, isTell: false, onAnswer };
      roleMail.send(message);
    },
    options,
  );
  const { answer, to } = await answerPromise.catch((error: unknown) => {
    const undeliveredRefusal = message && roleMail.withdraw(message);
    const timedOutUndelivered =
      undeliveredRefusal && error instanceof DwcpError && error.code === 'ERR_DWCP_TIMEOUT';
    throw timedOutUndelivered
      ? refusalError(type.name, describeAddress(role), undeliveredRefusal)
      : error;
  });
  return decodeReplyOrThrow(type, to, answer);
}

function decodeReplyOrThrow<Reply>(
  type: ActorType<unknown, Reply>,
  host: string,
  answer: ReplyOrRefusal,
): Reply {
  if (!(answer instanceof Uint8Array)) throw refusalError(type.name, host, answer);
  if (type.reply === undefined) return undefined as Reply;
  const decoded = decode(type.reply, answer);
  if ('value' in decoded) return decoded.value;
  const why = `its reply cannot be decoded: ${decoded.problem}`;
  throw refusalError(type.name, host, refusal('ERR_DWCP_PROTOCOL', why));
}
