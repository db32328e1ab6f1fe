/**
 * Sends requests about VMs and volumes to other hosts, and serves theirs. Every call completes: with
 * an answer, a lost link or a timeout. The timeout starts again when the peer reports progress.
 */

import { dwcp } from '#wire';
import type { Random } from '../ports/random.ts';
import { SLOW_PROCESS_WAIT_MS_MAX } from '../ports/vmm/progress.ts';
import { type Completion, DwcpError, failed, type Outcome } from '../util/errors.ts';
import { tryDecode } from '../util/protobuf.ts';
import { callWithThrowAsFailure } from '../util/steps.ts';
import {
  type AnswerSchemas,
  type AnswerTo,
  answerFromWire,
  answerToWire,
  type CallProtocol,
  type CallRequest,
  errorToWire,
  requestFromWire,
  requestToWire,
} from './call-wire.ts';
import { receive } from './host/receive.ts';
import type { ActorContext, ActorHost, ActorRef } from './host/system.ts';
import { randomHex } from './ids.ts';
import type { PeerEvent, PeerLinks } from './router.ts';

interface PeerCallOptions {
  readonly timeoutMs?: number | undefined;
  readonly onProgress?: (() => void) | undefined;
}

interface OutgoingCall extends PeerCallOptions {
  readonly type: 'call';
  /** Random, so that an answer to a call from before an agent restart matches no current call. */
  readonly id: string;
  readonly peer: string;
  readonly request: CallRequest;
  readonly done: Completion<unknown>;
}

type PeerCallsMessage =
  | PeerEvent
  | OutgoingCall
  | { readonly type: 'late'; readonly id: string }
  /** A process of this VM is slow to start or exit here, but has made progress. */
  | { readonly type: 'progress'; readonly vm: string }
  | {
      readonly type: 'served';
      readonly id: string;
      readonly peer: string;
      readonly request: CallRequest;
      readonly outcome: Outcome<unknown>;
    };

interface PeerCallDependencies<Request> {
  readonly links: PeerLinks;
  readonly random: Random;
  readonly serve: (request: Request, done: Completion<unknown>, peer: string) => void;
}

interface ProgressSubscriber {
  readonly peer: string;
  readonly id: string;
  readonly vm: string;
}

type Context = ActorContext<PeerCallsMessage>;

/**
 * How long to wait for a peer's answer or report of progress. It is longer than the peer waits for a
 * QEMU that hangs, and shorter than the command line's timeout of 30 s.
 */
const ANSWER_TIMEOUT_MS = 25_000;
const PENDING_CALLS_MAX = 1_024;

export class PeerCalls<Request extends CallRequest, Answers extends AnswerSchemas> {
  readonly actor: ActorRef<PeerCallsMessage>;
  readonly #random: Random;

  constructor(
    host: ActorHost,
    protocol: CallProtocol<Request, Answers>,
    dependencies: PeerCallDependencies<Request>,
  ) {
    this.#random = dependencies.random;
    this.actor = host.spawn<PeerCallActor<Request>, PeerCallsMessage>({
      name: protocol.path,
      mailboxLimit: PENDING_CALLS_MAX,
      initialState: () => new PeerCallActor(protocol, dependencies),
      behavior: receive,
    });
  }

  call<R extends Request>(
    peer: string,
    request: R,
    onAnswer: Completion<AnswerTo<R, Answers>>,
    options: PeerCallOptions = {},
  ): void {
    const id = randomHex(this.#random, 8);
    // The actor checks the answer against its schema in `Answers`.
    const done = onAnswer as Completion<unknown>;
    tellOrFail(this.actor, { type: 'call', id, peer, request, done, ...options }, done);
  }
}

class PeerCallActor<Request extends CallRequest> {
  readonly #protocol: CallProtocol<Request, AnswerSchemas>;
  readonly #dependencies: PeerCallDependencies<Request>;
  readonly #pendingCalls = new Map<string, OutgoingCall & { readonly sentUs: number }>();
  /** The calls being served whose callers take reports of progress, by peer and id. */
  readonly #progressSubscribers = new Map<string, ProgressSubscriber>();
  #incomingCallCount = 0;

  constructor(
    protocol: CallProtocol<Request, AnswerSchemas>,
    dependencies: PeerCallDependencies<Request>,
  ) {
    this.#protocol = protocol;
    this.#dependencies = dependencies;
  }

  receive(message: PeerCallsMessage, context: Context): void {
    switch (message.type) {
      case 'call':
        return this.#call(message, context);
      case 'late':
        return this.#failUnansweredCalls((call) => call.id === message.id, context);
      case 'linkDown':
        return this.#failUnansweredCalls((call) => call.peer === message.peer, context);
      case 'linkUp':
        return;
      case 'envelope':
        return this.#onMessage(message.peer, message.envelope.body ?? new Uint8Array(), context);
      case 'progress':
        for (const { peer, id, vm } of this.#progressSubscribers.values())
          if (vm === message.vm) this.#send(peer, { id, isProgress: true }, context);
        return;
      case 'served': {
        const { id, peer, request, outcome } = message;
        this.#incomingCallCount -= 1;
        this.#progressSubscribers.delete(`${peer} ${id}`);
        return this.#send(peer, { id, ...answerToWire(request, outcome) }, context);
      }
    }
  }

  #call(call: OutgoingCall, context: Context): void {
    const { id, peer, request, onProgress } = call;
    if (this.#pendingCalls.size >= PENDING_CALLS_MAX)
      return this.#end(call, failed(tooManyCallsError()), context);
    this.#pendingCalls.set(id, { ...call, sentUs: context.nowUs() });
    restartAnswerTimer(call, context);
    const progressFlag = onProgress && { takesProgress: true };
    this.#send(peer, { id, ...requestToWire(request), ...progressFlag }, context);
  }

  #onCallProgress(call: OutgoingCall & { readonly sentUs: number }, context: Context): void {
    const { onProgress, sentUs } = call;
    if (onProgress === undefined || context.nowUs() - sentUs > SLOW_PROCESS_WAIT_MS_MAX * 1000)
      return;
    restartAnswerTimer(call, context);
    context.effect(onProgress);
  }

  #onMessage(peer: string, body: Uint8Array, context: Context): void {
    const wire = tryDecode(dwcp.VmCall, body);
    if (wire === null) return;
    const request = requestFromWire(this.#protocol, wire);
    if (request !== null) return this.#onRequest(peer, wire, request, context);
    const call = this.#pendingCalls.get(wire.id);
    if (call?.peer !== peer) return;
    if (wire.isProgress) this.#onCallProgress(call, context);
    else this.#end(call, answerFromWire(this.#protocol, call, wire), context);
  }

  #onRequest(peer: string, wire: dwcp.VmCall, checked: Outcome<Request>, context: Context): void {
    const { id, takesProgress } = wire;
    if (this.#incomingCallCount >= PENDING_CALLS_MAX) return;
    if (!checked.ok) return this.#send(peer, { id, ...errorToWire(checked.error) }, context);
    const request = checked.value;
    this.#incomingCallCount += 1;
    if (takesProgress && request.vm !== undefined)
      this.#progressSubscribers.set(`${peer} ${id}`, { peer, id, vm: request.vm });
    const served = { type: 'served', id, peer, request } as const;
    const done = context.completion<unknown>((outcome) => ({ ...served, outcome }));
    context.effect(() =>
      callWithThrowAsFailure((answer) => this.#dependencies.serve(request, answer, peer), done),
    );
  }

  #failUnansweredCalls(shouldFail: (call: OutgoingCall) => boolean, context: Context): void {
    for (const call of [...this.#pendingCalls.values()].filter(shouldFail)) {
      this.#end(call, failed(noAnswerError(call.peer)), context);
    }
  }

  #end({ id, done }: OutgoingCall, outcome: Outcome<unknown>, context: Context): void {
    this.#pendingCalls.delete(id);
    context.cancelTimer(id);
    context.effect(() => done(outcome));
  }

  #send(peer: string, wire: dwcp.IVmCall, context: Context): void {
    const { path } = this.#protocol;
    const body = dwcp.VmCall.encode(wire).finish();
    context.effect(() => this.#dependencies.links.send(peer, { from: path, to: path, body }));
  }
}

function restartAnswerTimer(
  { id, timeoutMs = ANSWER_TIMEOUT_MS }: OutgoingCall,
  context: Context,
): void {
  context.setTimer(id, context.nowUs() + timeoutMs * 1000, { type: 'late', id });
}

export function noAnswerError(peer: string): DwcpError {
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `"${peer}" does not answer`, {
    hint: 'That host may still have carried out the request. Check before you retry: dwcp vm list --all',
  });
}

export function tooManyCallsError(): DwcpError {
  return new DwcpError('ERR_DWCP_LIMIT', 'too many VM requests are pending on this host', {
    hint: 'Try again in a few seconds.',
  });
}

/** Fails `done` if the actor refuses the message. */
export function tellOrFail<M>(actor: ActorRef<M>, message: M, done: Completion<never>): void {
  if (actor.tell(message) !== 'accepted') done(failed(tooManyCallsError()));
}
