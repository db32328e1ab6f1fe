/**
 * The messages between the embedder's actors on this host and on one peer. Nothing is ever sent
 * twice, and one queue feeds an ordered connection, so delivery is at most once and in order.
 *
 * Each connection is a session. When it ends, the asker gives up its open asks and the answerer
 * drops its answers to them. A restarted host may therefore reuse the numbers of its asks.
 */
import { dwcp } from '#wire';
import { PhaseMachine, type Transitions } from '../phases.ts';
import { type Refusal, refusal } from './refusal.ts';
import { SendQueue } from './send-queue.ts';
import {
  ACTOR_NAME_LENGTH_MAX,
  type ChannelEffect,
  type ChannelInput,
  type MessageHeader,
  NO_REPLY_ASK_ID,
  QUEUE_BOUNDS_TEXT,
  type ReplyOrRefusal,
} from './types.ts';
import { FlowControlWindow } from './window.ts';

/** `broken`: the peer sent a frame that makes no sense. */
type Phase = 'down' | 'up' | 'broken';

const TRANSITIONS: Transitions<Phase> = {
  down: ['up'],
  up: ['down', 'broken'],
  broken: ['down'],
};

export const CHANNEL_TICK_US = 1_000_000;
/** How long a message waits for a link. The longest pause between two dials is half of that. */
const LINK_WAIT_TICKS = 10;

const { Kind } = dwcp.ActorRecord;
const QUEUE_FULL_REFUSAL = refusal(
  'ERR_DWCP_LIMIT',
  `the send queue is full (${QUEUE_BOUNDS_TEXT})`,
);
const REPLY_QUEUE_FULL_REFUSAL = refusal(
  'ERR_DWCP_LIMIT',
  `it was handled, but for its reply ${QUEUE_FULL_REFUSAL.why}`,
);
const NO_LINK_REFUSAL = refusal(
  'ERR_DWCP_PEER_UNREACHABLE',
  `no link came up in ${LINK_WAIT_TICKS} s`,
);
export const UNKNOWN_PEER_REFUSAL: Refusal = refusal(
  'ERR_DWCP_PEER_UNKNOWN',
  'this host knows no such peer',
);
const LINK_LOST_REFUSAL = refusal(
  'ERR_DWCP_PEER_UNREACHABLE',
  'the link broke; it may have been handled',
);
const MALFORMED_FRAME_REFUSAL = refusal('ERR_DWCP_PROTOCOL', 'that host sent a malformed frame');

export class ActorChannel {
  readonly #phase = new PhaseMachine<Phase>('an actor channel', TRANSITIONS, 'down');
  readonly #queue = new SendQueue();
  #window = new FlowControlWindow();
  #sessionNumber = 0;
  #tickCount = 0;

  /** Something is queued. */
  get isWaiting(): boolean {
    return !this.#queue.isEmpty;
  }

  step(input: ChannelInput, nowUs: number): readonly ChannelEffect[] {
    this.#window.advance(nowUs);
    const effects = this.#handleInput(input);
    while (this.#phase.current === 'up') {
      const frame = this.#window.write(this.#queue);
      if (frame === null) break;
      effects.push({ type: 'transmit', frame });
    }
    return effects;
  }

  #handleInput(input: ChannelInput): ChannelEffect[] {
    switch (input.type) {
      case 'send':
        return this.#send(input.subject, input.payload);
      case 'answer':
        if (this.#phase.is('up') && input.session === this.#sessionNumber) {
          this.#answer(input.subject, input.answer);
        }
        return [];
      case 'frame':
        return this.#phase.is('up') ? this.#read(input.frame) : [];
      case 'linkUp':
        // A link repeats its reports while the node's mailbox is full.
        if (!this.#phase.is('down')) return [];
        this.#phase.enter('up');
        this.#sessionNumber += 1;
        this.#window = new FlowControlWindow();
        return [];
      case 'linkDown':
        return this.#phase.is('down') ? [] : this.#end('down', LINK_LOST_REFUSAL);
      case 'noMember':
        return this.#phase.is('down')
          ? this.#refuseQueuedRecords(this.#tickCount, UNKNOWN_PEER_REFUSAL)
          : [];
      case 'tick':
        this.#tickCount += 1;
        return this.#phase.is('down')
          ? this.#refuseQueuedRecords(this.#tickCount - LINK_WAIT_TICKS, NO_LINK_REFUSAL)
          : [];
    }
  }

  #send(subject: MessageHeader, payload: Uint8Array): ChannelEffect[] {
    if (this.#phase.is('broken'))
      return [{ type: 'answered', subject, answer: MALFORMED_FRAME_REFUSAL }];
    const record = encodeRecord({ ...subject, payload });
    if (this.#queue.offer({ record, subject, queuedAtTick: this.#tickCount })) return [];
    return [{ type: 'answered', subject, answer: QUEUE_FULL_REFUSAL }];
  }

  #answer(subject: MessageHeader, answer: ReplyOrRefusal): void {
    const tryEnqueue = (fields: dwcp.IActorRecord, queueLimitMultiplier: number): boolean => {
      const record = encodeRecord({ actor: subject.actor, ask: subject.ask, ...fields });
      return this.#queue.offer(
        { record, subject: null, queuedAtTick: this.#tickCount },
        queueLimitMultiplier,
      );
    };
    const isReply = answer instanceof Uint8Array;
    if (isReply && tryEnqueue({ kind: Kind.REPLY, payload: answer }, 1)) return;
    // A full queue still has room to refuse an ask, which would otherwise have to time out.
    const queueLimitMultiplier = subject.ask === NO_REPLY_ASK_ID ? 1 : 2;
    tryEnqueue(
      { kind: Kind.REFUSAL, ...(isReply ? REPLY_QUEUE_FULL_REFUSAL : answer) },
      queueLimitMultiplier,
    );
  }

  #read(frame: Uint8Array): ChannelEffect[] {
    const records = this.#window.read(frame);
    if (records === null || records.some(({ actor }) => actor.length > ACTOR_NAME_LENGTH_MAX)) {
      return this.#end('broken', MALFORMED_FRAME_REFUSAL);
    }
    return records.flatMap((record): ChannelEffect[] => {
      const { kind, actor, ask, payload, code, why, role, isPermanent } = record;
      const subject = { actor, ask, ...(role && { role: role as dwcp.ActorRole }) };
      if (kind === Kind.MESSAGE) {
        return [
          {
            type: 'deliver',
            session: this.#sessionNumber,
            subject,
            payload: normalizeEmptyBytes(payload),
          },
        ];
      }
      if (kind === Kind.REPLY)
        return [{ type: 'answered', subject, answer: normalizeEmptyBytes(payload) }];
      if (kind !== Kind.REFUSAL) return [];
      return [{ type: 'answered', subject, answer: refusal(code, why, isPermanent) }];
    });
  }

  #end(next: Phase, cause: Refusal): ChannelEffect[] {
    this.#phase.enter(next);
    return [...this.#refuseQueuedRecords(this.#tickCount, cause), { type: 'lost', refusal: cause }];
  }

  #refuseQueuedRecords(queuedThroughTick: number, answer: Refusal): ChannelEffect[] {
    return this.#queue
      .takeExpiredRecords(queuedThroughTick)
      .flatMap(({ subject }) => (subject === null ? [] : [{ type: 'answered', subject, answer }]));
  }
}

function encodeRecord(record: dwcp.IActorRecord): Uint8Array {
  return dwcp.ActorRecord.encode(record).finish();
}

/** protobufjs gives an absent `bytes` field as an empty `Array`. */
function normalizeEmptyBytes(field: Uint8Array): Uint8Array {
  return field.length === 0 ? new Uint8Array() : field;
}
