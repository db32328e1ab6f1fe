/** The embedder's code on one of an agent's successive nodes. */

import { setTimeout as sleep } from 'node:timers/promises';
import type { Logger } from 'pino';
import { handlerFailedError } from '../../actors/embedder/guarded.ts';
import { guardedAbortController } from '../../actors/embedder/guarded-signal.ts';
import { blockVmArrivals } from '../../actors/embedder/startup-gate.ts';
import type { StartAgentOptions } from '../../api/agent.ts';
import type { DwcpNode } from '../../api/node.ts';
import { VMS_WITHOUT_AGENT_HINT } from '../../ports/guard.ts';
import { DwcpError } from '../../util/errors.ts';

/** Bounded, because an `onStart` that ignores its signal may never return. */
const CLEAN_UP_TIMEOUT_MS = 5_000;

export class EmbedderRun {
  readonly #node: DwcpNode;
  readonly #stopController: AbortController;
  /** Null without `onStart`. Never rejects. */
  readonly #onStartHookResult: Promise<unknown> | null = null;
  #hasWrappedMethods = false;
  /** Whether a registration now counts as one that a new node would lack. */
  #isTrackingRegistrations = false;
  #methodBlockingRestart: string | null = null;

  constructor(
    node: DwcpNode,
    onStart: StartAgentOptions['onStart'],
    onFailure: (error: DwcpError) => void,
    logger: Logger,
  ) {
    this.#node = node;
    this.#stopController = guardedAbortController((err) =>
      logger.error({ err }, "an abort listener of onStart's signal threw"),
    );
    if (onStart === undefined) return;
    const { signal } = this.#stopController;
    const run = async (): Promise<unknown> => onStart(node, { signal });
    this.#onStartHookResult = run().catch(async (cause) => {
      // A node that the program stops rejects its calls before the agent hears of the stop.
      const isClosed = cause instanceof DwcpError && cause.code === 'ERR_DWCP_CLOSED';
      if (isClosed && !cause.isRetryable)
        await sleep(CLEAN_UP_TIMEOUT_MS, null, { signal }).catch(() => {});
      if (!signal.aborted) onFailure(handlerFailedError('onStart', cause));
    });
  }

  /**
   * Nothing would repeat a registration on this node for the next one. Any other use of a stopped
   * node fails, but these would be missing without a sign, so they are noted. `onStart` has the same
   * object, so beside it only a call that directly follows this one can be told from its own.
   */
  nodeForEmbedder(): DwcpNode {
    const node = this.#node;
    this.#isTrackingRegistrations = true;
    if (this.#onStartHookResult !== null) {
      queueMicrotask(() => {
        this.#isTrackingRegistrations = false;
      });
    }
    if (this.#hasWrappedMethods) return node;
    this.#hasWrappedMethods = true;
    this.#trackRegistrationCalls(node, 'eachVm');
    this.#trackRegistrationCalls(node, 'elect');
    this.#trackRegistrationCalls(node.streams, 'accept');
    return node;
  }

  /** Throws if a new node would run without some of the embedder's code. */
  throwIfNotRestartable(): void {
    if (this.#methodBlockingRestart === null) return;
    const what = `the program must restart: a new node would lack its call of ${this.#methodBlockingRestart}()`;
    throw new DwcpError('ERR_DWCP_CLOSED', what, {
      hint: `Start it again. ${VMS_WITHOUT_AGENT_HINT} To restart within the process, make that call in the option onStart of startAgent.`,
    });
  }

  async end(): Promise<void> {
    const onStartHookResult = this.#onStartHookResult;
    if (onStartHookResult === null) return;
    // The signal may end an `eachVm` while the node still runs.
    blockVmArrivals(this.#node);
    this.#stopController.abort();
    await new Promise((resolve) => {
      const timer = setTimeout(resolve, CLEAN_UP_TIMEOUT_MS);
      void onStartHookResult.then(resolve).then(() => clearTimeout(timer));
    });
  }

  #trackRegistrationCalls<T extends object>(owner: T, name: keyof T & string): void {
    const method = Reflect.get(owner, name) as (...args: unknown[]) => unknown;
    Reflect.set(owner, name, (...args: unknown[]): unknown => {
      if (this.#isTrackingRegistrations) this.#methodBlockingRestart ??= name;
      return method.apply(owner, args);
    });
  }
}
