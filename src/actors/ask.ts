/** Sends an operator's command to its actor, as one message that carries the callback for its answer. */
import { type Completion, DwcpError, failed } from '../util/errors.ts';
import { type CallOptions, type PendingCallObserver, PendingCalls } from '../util/pending-calls.ts';
import type { ActorRef } from './host/system.ts';

export class ActorCalls extends PendingCalls {
  readonly #host: string;

  constructor(host: string, watcher?: PendingCallObserver) {
    super(watcher);
    this.#host = host;
  }

  /** Resolves with the actor's answer. `message` may throw for bad input, which rejects the call. */
  ask<T, const M>(
    actor: ActorRef<M>,
    message: (done: Completion<T>) => NoInfer<M>,
    options?: CallOptions,
  ): Promise<T> {
    return this.begin((done) => tellCommand(this.#host, actor, message(done), done), options);
  }
}

/** Fails `done` if the actor refuses the message. */
export function tellCommand<M>(
  host: string,
  actor: ActorRef<M>,
  message: NoInfer<M>,
  done: Completion<never>,
): void {
  if (actor.tell(message) === 'accepted') return;
  const what = `the agent of "${host}" is stopping or overloaded, and cannot accept the request`;
  const hint = 'Try again once the agent responds: dwcp status';
  done(failed(new DwcpError('ERR_DWCP_CLOSED', what, { hint })));
}
