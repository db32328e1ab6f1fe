/**
 * The messages between the embedder's actors on this host and on one peer. Nothing is ever sent
 * twice, and one queue feeds an ordered connection, so delivery is at most once and in order.
 *
 * Each connection is a session. When it ends, the asker gives up its open asks and the answerer
 * drops its answers to them. A restarted host may therefore reuse the numbers of its asks.
 */
import { dwcp } from '#wire';
import { Phases, type Transitions } from '../phases.ts';
import { type Refusal, refusal } from './refusal.ts';
import { SendQueue } from './send-queue.ts';
import {
  type Answer,
  type ChannelEffect,
  type ChannelInput,
  NAME_LENGTH_MAX,
  QUEUE_BOUNDS,
  type Subject,
  TELL,
} from './types.ts';
import { Window } from './window.ts';

/** `older`: the peer's release has no actors. `broken`: the peer sent a frame that makes no sense. */
type Phase = 'down' | 'up' | 'older' | 'broken';

const TRANSITIONS: Transitions<Phase> = {
  down: ['up', 'older'],
  up: ['down', 'broken'],
  older: ['down'],
  broken: ['down'],
};

export const TICK_US = 1_000_000;
/** How long a message waits for a link. The longest pause between two dials is half of that. */
const LINK_WAIT_TICKS = 10;

const { Kind } = dwcp.ActorRecord;
const QUEUE_FULL = refusal('ERR_DWCP_LIMIT', `the send queue is full (${QUEUE_BOUNDS})`);
const NO_CAPACITY_FOR_REPLY = refusal(
  'ERR_DWCP_LIMIT',
  `it was handled, but for its reply ${QUEUE_FULL.why}`,
);
const NO_LINK = refusal('ERR_DWCP_PEER_UNREACHABLE', `no link came up in ${LINK_WAIT_TICKS} s`);
export const NO_HOST: Refusal = refusal('ERR_DWCP_PEER_UNKNOWN', 'this host knows no such peer');
const LINK_LOST = refusal('ERR_DWCP_PEER_UNREACHABLE', 'the link broke; it may have been handled');
const PEER_TOO_OLD = refusal(
  'ERR_DWCP_FEATURE',
  'that host runs an older release of dwcp, without actors',
);
const MALFORMED_FRAME = refusal('ERR_DWCP_PROTOCOL', 'that host sent a malformed frame');

export class ActorChannel {
  readonly #phase = new Phases<Phase>('an actor channel', TRANSITIONS, 'down');
  readonly #queue = new SendQueue();
  #window = new Window();
  #session = 0;
  #tick = 0;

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
        if (this.#phase.is('up') && input.session === this.#session) {
          this.#answer(input.subject, input.answer);
        }
        return [];
      case 'frame':
        return this.#phase.is('up') ? this.#read(input.frame) : [];
      case 'linkUp':
        // A link repeats its reports while the node's mailbox is full.
        if (!this.#phase.is('down')) return [];
        if (!input.hasActors) return this.#end('older', PEER_TOO_OLD);
        this.#phase.enter('up');
        this.#session += 1;
        this.#window = new Window();
        return [];
      case 'linkDown':
        return this.#phase.is('down') ? [] : this.#end('down', LINK_LOST);
      case 'noMember':
        return this.#phase.is('down') ? this.#drop(this.#tick, NO_HOST) : [];
      case 'tick':
        this.#tick += 1;
        return this.#phase.is('down') ? this.#drop(this.#tick - LINK_WAIT_TICKS, NO_LINK) : [];
    }
  }

  #send(subject: Subject, payload: Uint8Array): ChannelEffect[] {
    if (this.#phase.is('older')) return [{ type: 'answered', subject, answer: PEER_TOO_OLD }];
    if (this.#phase.is('broken')) return [{ type: 'answered', subject, answer: MALFORMED_FRAME }];
    const record = encodeRecord({ ...subject, payload });
    if (this.#queue.offer({ record, subject, tick: this.#tick })) return [];
    return [{ type: 'answered', subject, answer: QUEUE_FULL }];
  }

  #answer(subject: Subject, answer: Answer): void {
    const offer = (fields: dwcp.IActorRecord, share: number): boolean => {
      const record = encodeRecord({ actor: subject.actor, ask: subject.ask, ...fields });
      return this.#queue.offer({ record, subject: null, tick: this.#tick }, share);
    };
    const isReply = answer instanceof Uint8Array;
    if (isReply && offer({ kind: Kind.REPLY, payload: answer }, 1)) return;
    // A full queue still has room to refuse an ask, which would otherwise have to time out.
    const share = subject.ask === TELL ? 1 : 2;
    offer({ kind: Kind.REFUSAL, ...(isReply ? NO_CAPACITY_FOR_REPLY : answer) }, share);
  }

  #read(frame: Uint8Array): ChannelEffect[] {
    const records = this.#window.read(frame);
    if (records === null || records.some(({ actor }) => actor.length > NAME_LENGTH_MAX)) {
      return this.#end('broken', MALFORMED_FRAME);
    }
    return records.flatMap((record): ChannelEffect[] => {
      const { kind, actor, ask, payload, code, why, role, isPermanent } = record;
      const subject = { actor, ask, ...(role && { role: role as dwcp.ActorRole }) };
      if (kind === Kind.MESSAGE) {
        return [{ type: 'deliver', session: this.#session, subject, payload: bytesOf(payload) }];
      }
      if (kind === Kind.REPLY) return [{ type: 'answered', subject, answer: bytesOf(payload) }];
      if (kind !== Kind.REFUSAL) return [];
      return [{ type: 'answered', subject, answer: refusal(code, why, isPermanent) }];
    });
  }

  #end(next: Phase, cause: Refusal): ChannelEffect[] {
    this.#phase.enter(next);
    return [...this.#drop(this.#tick, cause), { type: 'lost', refusal: cause }];
  }

  #drop(untilTick: number, answer: Refusal): ChannelEffect[] {
    return this.#queue
      .expire(untilTick)
      .flatMap(({ subject }) => (subject === null ? [] : [{ type: 'answered', subject, answer }]));
  }
}

function encodeRecord(record: dwcp.IActorRecord): Uint8Array {
  return dwcp.ActorRecord.encode(record).finish();
}

/** protobufjs gives an absent `bytes` field as an empty `Array`. */
function bytesOf(field: Uint8Array): Uint8Array {
  return field.length === 0 ? new Uint8Array() : field;
}
