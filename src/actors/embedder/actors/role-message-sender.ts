/**
 * Sends the messages that are addressed to a role. Each waits here until the role's host is known
 * and linked. It is sent again only if a host has refused it before the handler, for not having the
 * role, so it is still handled at most once.
 */
import { type Refusal, refusal } from '../../../protocols/messaging/refusal.ts';
import {
  QUEUE_BOUNDS_TEXT,
  QUEUE_BYTES_MAX,
  QUEUE_LENGTH_MAX,
  type ReplyOrRefusal,
  type Role,
} from '../../../protocols/messaging/types.ts';
import { describeAddress, LOG_LAG_REASON, type RoleResolution } from './address.ts';
import type { LogBarriers } from './log-barriers.ts';
import type { Scheduler } from './scheduler.ts';

export interface RoleMessage {
  readonly role: Role;
  readonly actor: string;
  readonly payload: Uint8Array;
  readonly isTell: boolean;
  /** A tell gets an empty reply when its handler starts. `to` is for error messages. */
  readonly onAnswer: (answer: ReplyOrRefusal, to: string) => void;
}

export interface RoleMessageSenderDependencies {
  readonly scheduler: Scheduler;
  readonly barriers: LogBarriers;
  readonly resolve: (role: Role) => RoleResolution;
  /** Asks for the link to `host`, and returns true while it is down. */
  readonly requestLinkIfDown: (host: string) => boolean;
  /** Returns a function that stops waiting for the answer. */
  readonly send: (
    host: string,
    message: RoleMessage,
    onAnswer: (answer: ReplyOrRefusal) => void,
  ) => () => void;
}

/** The open messages for one role, oldest first. */
interface RoleQueue {
  readonly key: string;
  readonly role: Role;
  /** The value is null while the message waits here, and otherwise forgets its answer. */
  readonly pendingMessages: Map<RoleMessage, (() => void) | null>;
  /** Why some of them wait, or null if none does. */
  waitReason: string | null;
}

export const NOT_ROLE_HOLDER_REFUSAL: Refusal = refusal(
  'ERR_DWCP_NOT_OWNER',
  'that host does not have the role',
);
const QUEUE_FULL_REFUSAL = refusal(
  'ERR_DWCP_LIMIT',
  `too many messages to roles are open (${QUEUE_BOUNDS_TEXT})`,
);
const RETRY_TICK_US = 100_000;
const TELL_TIMEOUT_US = 30_000_000;

export class RoleMessageSender {
  readonly #dependencies: RoleMessageSenderDependencies;
  readonly #queues = new Map<string, RoleQueue>();
  readonly #tellDeadlinesUs = new Map<RoleMessage, number>();
  /** Once its barrier has passed, the log has all that was committed before a message was sent. */
  readonly #barrierByMessage = new Map<RoleMessage, number>();
  #pendingCount = 0;
  #pendingBytes = 0;
  #isRetryTimerSet = false;

  constructor(dependencies: RoleMessageSenderDependencies) {
    this.#dependencies = dependencies;
  }

  send(message: RoleMessage): void {
    const { role, payload } = message;
    const { scheduler, barriers } = this.#dependencies;
    if (
      this.#pendingCount >= QUEUE_LENGTH_MAX ||
      this.#pendingBytes + payload.length > QUEUE_BYTES_MAX
    )
      return this.#refuse(message, QUEUE_FULL_REFUSAL);
    const key = roleKeyOf(role);
    const queue = this.#queues.get(key) ?? {
      key,
      role,
      pendingMessages: new Map(),
      waitReason: null,
    };
    this.#queues.set(key, queue);
    queue.pendingMessages.set(message, null);
    this.#barrierByMessage.set(message, barriers.next);
    this.#pendingCount += 1;
    this.#pendingBytes += payload.length;
    if (message.isTell) this.#tellDeadlinesUs.set(message, scheduler.nowUs() + TELL_TIMEOUT_US);
    this.#ensureRetryTimer();
    if (queue.waitReason === null) this.#dispatch(queue, [message]);
  }

  /** Gives a message up. Returns the error of its time-out, if it was still waiting here. */
  withdraw(message: RoleMessage): Refusal | null {
    const queue = this.#queues.get(roleKeyOf(message.role));
    const stopAwaitingAnswer = queue?.pendingMessages.get(message);
    if (queue === undefined || stopAwaitingAnswer === undefined) return null;
    queue.pendingMessages.delete(message);
    if (queue.pendingMessages.size === 0) this.#queues.delete(queue.key);
    this.#tellDeadlinesUs.delete(message);
    this.#barrierByMessage.delete(message);
    this.#pendingCount -= 1;
    this.#pendingBytes -= message.payload.length;
    stopAwaitingAnswer?.();
    if (stopAwaitingAnswer !== null) return null;
    return timeoutRefusal(queue.waitReason);
  }

  /** Call it when the log or a link has changed. */
  retryWaitingMessages(): void {
    for (const queue of this.#queues.values())
      if (queue.waitReason !== null) this.#dispatch(queue, queue.pendingMessages.keys());
  }

  #dispatch(queue: RoleQueue, messages: Iterable<RoleMessage>): void {
    const resolution = this.#dependencies.resolve(queue.role);
    if ('waitReason' in resolution) queue.waitReason = resolution.waitReason;
    else if ('refusal' in resolution) this.#refuseOnceCaughtUp(queue, messages, resolution.refusal);
    else if (this.#dependencies.requestLinkIfDown(resolution.host))
      queue.waitReason = `${resolution.host} is unreachable`;
    else {
      queue.waitReason = null;
      for (const message of [...messages].filter(
        (each) => queue.pendingMessages.get(each) === null,
      ))
        this.#transmit(queue, message, resolution.host);
    }
  }

  /** A log that lags may lack a VM that was started before the message was sent. */
  #refuseOnceCaughtUp(queue: RoleQueue, messages: Iterable<RoleMessage>, refused: Refusal): void {
    const { barriers } = this.#dependencies;
    queue.waitReason = null;
    for (const message of messages) {
      if (queue.pendingMessages.get(message) !== null) continue;
      if (!barriers.hasPassed(this.#barrierByMessage.get(message) ?? barriers.next)) {
        queue.waitReason = LOG_LAG_REASON;
        return barriers.propose();
      }
      this.#refuse(message, refused);
    }
  }

  #transmit(queue: RoleQueue, message: RoleMessage, host: string): void {
    const stopAwaitingAnswer = this.#dependencies.send(host, message, (answer) => {
      const isOverdue = !queue.pendingMessages.has(message);
      if (isOverdue && !message.isTell) return;
      if (!(answer instanceof Uint8Array) && answer.code === NOT_ROLE_HOLDER_REFUSAL.code) {
        if (isOverdue)
          return this.#refuse(message, timeoutRefusal(`${host} does not have the role`));
        queue.pendingMessages.set(message, null);
        queue.waitReason = `${host} and this host disagree about who that is`;
        return;
      }
      this.withdraw(message);
      message.onAnswer(answer, `${host}, ${describeAddress(message.role)},`);
    });
    queue.pendingMessages.set(message, stopAwaitingAnswer);
  }

  /** Deferred, because a caller that retries at once would never let the event loop turn. */
  #refuse(message: RoleMessage, refused: Refusal): void {
    this.withdraw(message);
    this.#dependencies.scheduler.defer(() =>
      message.onAnswer(refused, describeAddress(message.role)),
    );
  }

  /** A tell that is in a mailbox may still be handled or refused, so its answer is still heard. */
  #expireTell(tell: RoleMessage): void {
    const open = this.#queues.get(roleKeyOf(tell.role))?.pendingMessages;
    if (open?.get(tell)) open.set(tell, () => {});
    const refused = this.withdraw(tell);
    if (refused !== null) this.#refuse(tell, refused);
  }

  #ensureRetryTimer(): void {
    if (this.#isRetryTimerSet || this.#pendingCount === 0) return;
    const { scheduler } = this.#dependencies;
    this.#isRetryTimerSet = true;
    scheduler.setTimer('roles', RETRY_TICK_US, () => {
      this.#isRetryTimerSet = false;
      for (const [message, deadlineUs] of this.#tellDeadlinesUs) {
        if (deadlineUs > scheduler.nowUs()) break;
        this.#expireTell(message);
      }
      this.retryWaitingMessages();
      this.#ensureRetryTimer();
    });
  }
}

function timeoutRefusal(obstacle: string | null): Refusal {
  return refusal('ERR_DWCP_TIMEOUT', `it was not delivered in time, because ${obstacle}`);
}

function roleKeyOf({ kind, name }: Role): string {
  return `${kind} ${name}`;
}
