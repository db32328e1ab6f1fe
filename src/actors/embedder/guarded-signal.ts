/** Node rethrows an abort listener's exception as an uncaught one, which ends the process. */
import { setMaxListeners } from 'node:events';
import { runGuarded } from './guarded.ts';

type Listener = Parameters<AbortSignal['addEventListener']>[1];

/**
 * A controller whose signal reports the exceptions and rejections of its listeners instead. A signal
 * that `AbortSignal.any` derives from it is not guarded.
 */
export function guardedAbortController(report: (thrown: unknown) => void): AbortController {
  const controller = new AbortController();
  const { signal } = controller;
  // Any number of calls may wait on it at once.
  setMaxListeners(0, signal);
  const guardedListeners = new WeakMap<Listener, Listener>();
  const guardedListenerFor = (listener: Listener): Listener => {
    if (Object(listener) !== listener) return listener;
    const guard =
      guardedListeners.get(listener) ??
      ((event: Event) => runGuarded(() => invokeListener(signal, listener, event), report));
    guardedListeners.set(listener, guard);
    return guard;
  };
  for (const method of ['addEventListener', 'removeEventListener'] as const) {
    const originalMethod = signal[method];
    const value = (type: string, listener: Listener, options?: unknown): void =>
      Reflect.apply(originalMethod, signal, [type, guardedListenerFor(listener), options]);
    Object.defineProperty(signal, method, { value, configurable: true, writable: true });
  }
  return controller;
}

function invokeListener(signal: AbortSignal, listener: Listener, event: Event): unknown {
  return typeof listener === 'function'
    ? listener.call(signal, event)
    : listener.handleEvent(event);
}
