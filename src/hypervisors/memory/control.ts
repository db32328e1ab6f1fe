/**
 * The control socket of a built-in test VM's process. Each command is one line, and is answered in
 * order by one line of JSON.
 */

import { connect, type Socket } from 'node:net';
import { z } from 'zod';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import type { Parsed } from '../../util/input/json.ts';

const REPLY_TIMEOUT_MS = 5_000;
const CONNECT_TIMEOUT_MS = 30_000;
const CONNECT_RETRY_INTERVAL_MS = 5;
const LINE_BYTES_MAX = 4096;

export type GuestProcessInfo = Parsed<typeof guestProcessSchema>;

export const guestProcessSchema = z.object({
  pid: z.number().int().positive(),
  sizeBytes: z.number().int().positive(),
  /** Where the process has its memory mapped, in decimal: it may exceed 2^53. */
  address: z.string().regex(/^[0-9]+$/),
  memoryFd: z.number().int().nonnegative(),
  /** Whether the workload runs; false while the guest is paused. */
  isRunning: z.boolean(),
});

export const workloadReportSchema = z.object({
  operations: z.number().int().nonnegative(),
  longestGapUs: z.number().int().nonnegative(),
  invariantHeld: z.boolean(),
  dirtyBytesPerSec: z.number().nonnegative(),
  askedDirtyBytesPerSec: z.number().nonnegative(),
});

export const okReplySchema: z.ZodType<{ readonly ok: true }> = z.object({
  ok: z.literal(true),
});

interface PendingReply {
  readonly onReplyLine: (line: string) => void;
  readonly fail: (error: DwcpError) => void;
}

export class GuestControlClient {
  readonly #socket: Socket;
  readonly #path: string;
  #pendingReplies: PendingReply[] = [];
  #partialLine = '';
  #onClose: (() => void) | null = null;
  #isClosed = false;

  constructor(socket: Socket, path: string) {
    this.#socket = socket;
    this.#path = path;
    socket.setEncoding('utf8');
    socket.on('data', (text: string) => this.#read(text));
    socket.on('error', () => {});
    socket.on('close', () => this.#handleClose());
  }

  onClose(listener: () => void): void {
    this.#onClose = listener;
  }

  /**
   * Sends a command and validates the reply. A frozen (SIGSTOPped) guest cannot reply, so the call
   * then fails with `ERR_DWCP_TIMEOUT`.
   */
  ask<T>(command: string, schema: z.ZodType<T>, done: Completion<T>): void {
    if (this.#isClosed) {
      setImmediate(() => done(failed(guestGoneError(this.#path))));
      return;
    }
    let answered = false;
    const completeOnce: Completion<T> = (outcome) => {
      if (answered) return;
      answered = true;
      clearTimeout(timer);
      done(outcome);
    };
    const timer = setTimeout(() => {
      completeOnce(
        failed(
          new DwcpError(
            'ERR_DWCP_TIMEOUT',
            `the built-in test VM did not answer "${command}" on its control socket ${this.#path} within ${REPLY_TIMEOUT_MS / 1000} s`,
            {
              hint: 'Its process may be stopped (SIGSTOP) or starved of CPU.',
            },
          ),
        ),
      );
    }, REPLY_TIMEOUT_MS);
    this.#pendingReplies.push({
      fail: (error) => completeOnce(failed(error)),
      onReplyLine: (line) => completeOnce(parseReply(line, schema, command)),
    });
    this.#socket.write(`${command}\n`);
  }

  close(): void {
    this.#onClose = null;
    this.#socket.destroy();
  }

  #read(text: string): void {
    this.#partialLine += text;
    const lines = this.#partialLine.split('\n');
    this.#partialLine = lines.pop() ?? '';
    for (const line of lines) this.#pendingReplies.shift()?.onReplyLine(line);
    if (this.#partialLine.length > LINE_BYTES_MAX) this.#socket.destroy();
  }

  #handleClose(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    const waiting = this.#pendingReplies;
    this.#pendingReplies = [];
    for (const pendingReply of waiting) pendingReply.fail(guestGoneError(this.#path));
    this.#onClose?.();
  }
}

/** Retries until the guest listens, `shouldRetry` returns false, or the timeout passes. */
export function connectControl(
  path: string,
  shouldRetry: () => boolean,
  done: Completion<GuestControlClient>,
): void {
  const deadlineMs = performance.now() + CONNECT_TIMEOUT_MS;
  const attempt = (): void => {
    const socket = connect({ path });
    socket.once('connect', () => {
      socket.removeAllListeners('error');
      done(succeeded(new GuestControlClient(socket, path)));
    });
    socket.once('error', (cause) => {
      if (shouldRetry() && performance.now() < deadlineMs) {
        setTimeout(attempt, CONNECT_RETRY_INTERVAL_MS);
      } else {
        done(failed(guestGoneError(path, cause)));
      }
    });
  };
  attempt();
}

function parseReply<T>(line: string, schema: z.ZodType<T>, command: string): Outcome<T> {
  let value: unknown;
  try {
    value = JSON.parse(line);
  } catch {
    value = line;
  }
  const checked = schema.safeParse(value);
  if (checked.success) return succeeded(checked.data);
  return failed(
    new DwcpError(
      'ERR_DWCP_GUEST_FAILED',
      `the built-in test VM sent an invalid reply to the command "${command}": ${line.slice(0, 200)}`,
      { hint: 'Restart the test VM with the same release of dwcp as this agent.' },
    ),
  );
}

function guestGoneError(path: string, cause?: unknown): DwcpError {
  return new DwcpError(
    'ERR_DWCP_GUEST_FAILED',
    `the built-in test VM does not answer on its control socket ${path}`,
    {
      hint: 'Its process is gone. Start a new one with `dwcp demo`, or from a program with memoryGuest(...).',
      cause,
    },
  );
}
