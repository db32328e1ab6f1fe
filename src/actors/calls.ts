/**
 * The actor that sends requests about VMs to other hosts. Every call completes: with an answer, a
 * lost link or a timeout. The timeout starts again when the peer reports progress.
 */

import { dwcp } from '#wire';
import { SLOW_PROCESS_WAIT_MS_MAX } from '../ports/vmm/progress.ts';
import {
  type Completion,
  DwcpError,
  type ErrorCode,
  failed,
  type Outcome,
  succeeded,
} from '../util/errors.ts';
import { readJson } from '../util/input/json.ts';
import { tryDecode } from '../util/protobuf.ts';
import { callWithThrowAsFailure } from '../util/steps.ts';
import type { ActorContext, ActorRef, SpawnOptions } from './host/system.ts';
import type { PeerEvent } from './router.ts';

interface OutgoingCall {
  readonly type: 'call';
  /** Random, so that an answer to a call from before an agent restart matches no current call. */
  readonly id: string;
  readonly peer: string;
  readonly request: unknown;
  readonly timeoutMs?: number | undefined;
  readonly done: Completion<unknown>;
  readonly onProgress?: (() => void) | undefined;
}

export type PeerCallsMessage =
  | PeerEvent
  | OutgoingCall
  | { readonly type: 'late'; readonly id: string }
  /** A process of this VM is slow to start or exit here, but has made progress. */
  | { readonly type: 'progress'; readonly vm: string }
  | {
      readonly type: 'served';
      readonly id: string;
      readonly peer: string;
      readonly outcome: Outcome<unknown>;
    };

export interface PeerCallDependencies {
  readonly send: (peer: string, body: Uint8Array) => void;
  /** Handles a peer's request, which has not been validated yet. */
  readonly serve: (request: unknown, done: Completion<unknown>) => void;
}

interface ProgressSubscriber {
  readonly peer: string;
  readonly id: string;
  readonly vm: unknown;
}

type Context = ActorContext<PeerCallsMessage>;

/**
 * How long to wait for a peer's answer or report of progress. It is longer than the peer waits for a
 * QEMU that hangs, and shorter than the command line's timeout of 30 s.
 */
const ANSWER_TIMEOUT_MS = 25_000;
const PENDING_CALLS_MAX = 1_024;

export function peerCallActor(
  dependencies: PeerCallDependencies,
): SpawnOptions<PeerCallActor, PeerCallsMessage> {
  return {
    name: 'vms',
    mailboxLimit: PENDING_CALLS_MAX,
    initialState: () => new PeerCallActor(dependencies),
    behavior: (calls, message, context) => {
      calls.receive(message, context);
      return calls;
    },
  };
}

class PeerCallActor {
  readonly #dependencies: PeerCallDependencies;
  readonly #pendingCalls = new Map<string, OutgoingCall & { readonly sentUs: number }>();
  /** The calls being served whose callers take reports of progress, by peer and id. */
  readonly #progressSubscribers = new Map<string, ProgressSubscriber>();
  #incomingCallCount = 0;

  constructor(dependencies: PeerCallDependencies) {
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
      case 'served':
        this.#incomingCallCount -= 1;
        this.#progressSubscribers.delete(`${message.peer} ${message.id}`);
        return this.#send(
          message.peer,
          { id: message.id, ...answerToWire(message.outcome) },
          context,
        );
    }
  }

  #call(call: OutgoingCall, context: Context): void {
    const { id, peer, request, onProgress } = call;
    if (this.#pendingCalls.size >= PENDING_CALLS_MAX)
      return this.#end(call, failed(tooManyCallsError()), context);
    this.#pendingCalls.set(id, { ...call, sentUs: context.nowUs() });
    restartAnswerTimer(call, context);
    const progressFlag = onProgress && { takesProgress: true };
    this.#send(peer, { id, requestJson: JSON.stringify(request), ...progressFlag }, context);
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
    const { id, requestJson } = wire;
    if (requestJson === '') {
      const call = this.#pendingCalls.get(id);
      if (call?.peer !== peer) return;
      if (wire.isProgress) this.#onCallProgress(call, context);
      else this.#end(call, answerFromWire(wire), context);
    } else if (this.#incomingCallCount < PENDING_CALLS_MAX) {
      this.#incomingCallCount += 1;
      const request = readJson(requestJson);
      if (wire.takesProgress)
        this.#progressSubscribers.set(`${peer} ${id}`, { peer, id, vm: Object(request).vm });
      const done = context.completion<unknown>((outcome) => ({
        type: 'served',
        id,
        peer,
        outcome,
      }));
      context.effect(() =>
        callWithThrowAsFailure((answer) => this.#dependencies.serve(request, answer), done),
      );
    }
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
    context.effect(() => this.#dependencies.send(peer, dwcp.VmCall.encode(wire).finish()));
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

function answerToWire(outcome: Outcome<unknown>): dwcp.IVmCall {
  if (outcome.ok) return { answerJson: JSON.stringify(outcome.value ?? null) };
  const { code, message, hint } = outcome.error;
  return { errorCode: code, errorMessage: message, errorHint: hint };
}

function answerFromWire(wire: dwcp.VmCall): Outcome<unknown> {
  const { answerJson, errorCode, errorMessage, errorHint: hint } = wire;
  if (errorCode === '') return succeeded(readJson(answerJson));
  const code = /^ERR_DWCP_[A-Z_]+$/.test(errorCode)
    ? (errorCode as ErrorCode)
    : 'ERR_DWCP_PROTOCOL';
  return failed(new DwcpError(code, errorMessage, hint === '' ? {} : { hint }));
}
