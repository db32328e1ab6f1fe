/**
 * This host's own requests. All queued commands go out as one request with one signature. The next
 * request is sent once this replica has executed the previous one.
 */
import { assert } from '../../util/assert.ts';
import type { ExecutedRequest } from './machine.ts';
import type { Command, Request, StatementMessage } from './types.ts';

interface OutstandingRequest {
  readonly number: number;
  readonly commands: readonly Command[];
  /** The signed request, kept for retransmission. */
  message: StatementMessage | null;
}

/**
 * How many request numbers each start of the agent gets, so that numbers keep rising across
 * restarts. No single run uses this many.
 */
const REQUEST_NUMBERS_PER_BOOT = 2 ** 28;

export class OwnRequests {
  readonly #requestBytesMax: number;
  readonly #queuedCommands: Command[] = [];
  #lastRequestNumber: number;
  outstandingRequest: OutstandingRequest | null = null;

  constructor(bootCount: number, bytesMax: number) {
    assert(
      Number.isSafeInteger(bootCount) && bootCount > 0 && bootCount < 2 ** 20,
      'the boot count is in range',
    );
    this.#lastRequestNumber = bootCount * REQUEST_NUMBERS_PER_BOOT;
    this.#requestBytesMax = bytesMax;
  }

  get count(): number {
    return this.#queuedCommands.length + (this.outstandingRequest?.commands.length ?? 0);
  }

  add(commands: readonly Command[]): void {
    this.#queuedCommands.push(...commands);
  }

  /** The next request, or null if one is outstanding or no command is queued. */
  take(): Request | null {
    if (this.outstandingRequest !== null || this.#queuedCommands.length === 0) return null;
    let [count, bytes] = [0, 0];
    for (const { command } of this.#queuedCommands) {
      bytes += command.length;
      if (count > 0 && bytes > this.#requestBytesMax) break;
      count += 1;
    }
    const commands = this.#queuedCommands.splice(0, count);
    this.#lastRequestNumber += 1;
    const number = this.#lastRequestNumber;
    this.outstandingRequest = { number, commands, message: null };
    return { type: 'request', number, operations: commands.map(({ command }) => command) };
  }

  /** Pairs of request id and result, once the outstanding request has executed. */
  answers(executed: ExecutedRequest | null): readonly (readonly [number, Uint8Array])[] {
    const { outstandingRequest } = this;
    if (
      outstandingRequest === null ||
      executed === null ||
      executed.number < outstandingRequest.number
    )
      return [];
    this.outstandingRequest = null;
    const { commands, number } = outstandingRequest;
    if (executed.number > number) {
      // The cluster has executed a higher request number from this host than we ever sent, so a
      // copy of our data directory is running. Our request may have been skipped, so queue it
      // again.
      this.#lastRequestNumber = executed.number;
      this.#queuedCommands.unshift(...commands);
      return [];
    }
    return commands.map(({ requestId }, at) => [
      requestId,
      executed.answers[at] ?? new Uint8Array(),
    ]);
  }
}
