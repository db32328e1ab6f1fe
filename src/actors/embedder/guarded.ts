/**
 * rxjs rethrows a subscriber's exception as an uncaught one, which ends the process. A guarded
 * observable reports it instead, and so does every observable that is piped from it.
 */
import { isObservable, Observable, type Observer, type Subscription } from 'rxjs';
import { DwcpError } from '../../util/errors.ts';
import { describeThrown } from './actors/codec.ts';

type ExceptionReporter = (thrown: unknown) => void;
type Listener<T> = Partial<Observer<T>> | ((value: T) => void) | null;

/** `name` says which observable this is, such as "events$". */
export function guardObservable<T>(
  source: Observable<T>,
  name: string,
  onException: (error: DwcpError) => void,
): Observable<T> {
  return new GuardedObservable(source, (cause) =>
    onException(handlerFailedError(`a subscriber of ${name}`, cause)),
  );
}

/** Runs the embedder's code, and reports its exception or the rejection of its promise. */
export function runGuarded(code: () => unknown, report: ExceptionReporter): void {
  try {
    const result = code();
    if (result instanceof Promise) result.catch(report);
  } catch (thrown) {
    report(thrown);
  }
}

/** The error for an exception in one of the embedder's callbacks. */
export function handlerFailedError(callback: string, cause: unknown): DwcpError {
  const hint = 'Fix the calling program: catch the exception in the callback.';
  return new DwcpError('ERR_DWCP_HANDLER_FAILED', `${callback} threw: ${describeThrown(cause)}`, {
    cause,
    hint,
  });
}

class GuardedObservable<T> extends Observable<T> {
  readonly #report: ExceptionReporter;

  constructor(source: Observable<T>, report: ExceptionReporter) {
    // This guards the operators' teardown, such as the callback of `finalize`.
    super((subscriber) => source.subscribe(guardObserver(subscriber, report)));
    this.#report = report;
  }

  override pipe(...operators: unknown[]): Observable<never> {
    const piped: unknown = super.pipe(...(operators as []));
    // A wrapper would hide the `connect` method of a connectable observable.
    const isPlain = isObservable(piped) && !('connect' in piped);
    return (isPlain ? new GuardedObservable(piped, this.#report) : piped) as Observable<never>;
  }

  override subscribe(
    next?: Listener<T>,
    error?: ((error: unknown) => void) | null,
    complete?: (() => void) | null,
  ): Subscription {
    const isObserver = typeof next === 'object' && next !== null;
    // An operator subscribes with a subscription, which rxjs needs in order to unsubscribe it.
    if (isObserver && 'add' in next && 'unsubscribe' in next) return super.subscribe(next);
    const observer = isObserver ? next : ({ next, error, complete } as Partial<Observer<T>>);
    return super.subscribe(guardObserver(observer, this.#report));
  }
}

function guardObserver<T>(observer: Partial<Observer<T>>, report: ExceptionReporter): Observer<T> {
  const run = (handler: () => unknown): void => runGuarded(handler, report);
  return {
    next: (value) => run(() => observer.next?.(value)),
    error: (error) => run(() => (observer.error ? observer.error(error) : report(error))),
    complete: () => run(() => observer.complete?.()),
  };
}
