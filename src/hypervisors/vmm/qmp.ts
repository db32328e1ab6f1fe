/**
 * A client for the QEMU Machine Protocol (QMP): JSON lines over a Unix socket. Each reply carries
 * its command's id, and events arrive in between. All buffers are bounded, in case QEMU is broken
 * or hostile.
 */

import { connect, type Socket } from 'node:net';
import { sockets } from '../../native.ts';
import type { QmpEvent } from '../../ports/vmm/process.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { isJsonObject, readJson } from '../../util/input/json.ts';
import { toPromise } from '../../util/promised.ts';
import { readToEndAfterBrokenPipe } from '../../util/read-to-end.ts';
import { descriptorOf } from '../../util/socket-descriptor.ts';

export interface QmpListener {
  readonly onEvent: (event: QmpEvent) => void;
  /** Called once, when an established connection is lost. */
  readonly onClose: (error: DwcpError) => void;
}

export interface QmpOptions extends QmpListener {
  readonly path: string;
}

export type QmpClient = Pick<Qmp, 'ask'>;

/** Far above the largest reply: even `query-qmp-schema` is only about 250 KiB. */
const MAX_LINE_BYTES = 4 * 1024 * 1024;
const PENDING_COMMANDS_MAX = 64;
/** The share of `ask` in the pending commands. The rest is kept for those that pause or resume a VM. */
const CONCURRENT_QUERIES_MAX = 32;
const QUEUED_COMMANDS_MAX = 4_096;
const REPLY_TIMEOUT_MS = 10_000;
const SPACE_BYTE = 0x20;
/** Their answers never change while a QEMU runs, and the checks of one migration need them many times. */
const CONSTANT_QUERIES: ReadonlySet<string> = new Set([
  'query-accelerators',
  'query-kvm',
  'query-version',
]);

interface PendingCommand {
  readonly command: string;
  readonly done: Completion<unknown>;
  readonly timer: NodeJS.Timeout;
}

interface QueuedCommand extends Omit<PendingCommand, 'timer'> {
  readonly options: Readonly<Record<string, unknown>>;
}

export class Qmp {
  private readonly socket: Socket;
  private readonly path: string;
  private listener: QmpListener;
  private readonly pendingCommands = new Map<number, PendingCommand>();
  private readonly queuedCommands: QueuedCommand[] = [];
  private readonly constantAnswers = new Map<string, Outcome<unknown>>();
  private queriesInFlight = 0;
  private nextId = 1;
  private unparsedText = '';
  private closeError: DwcpError | null = null;
  private onOpened: Completion<Qmp> | null;
  private readonly handshakeTimer: NodeJS.Timeout;

  /** Connects, reads the greeting and leaves negotiation mode. */
  static open(options: QmpOptions, done: Completion<Qmp>): void {
    new Qmp(options, done);
  }

  private constructor(options: QmpOptions, done: Completion<Qmp>) {
    this.path = options.path;
    this.listener = options;
    this.onOpened = done;
    this.handshakeTimer = setTimeout(
      () => this.fail(timeoutError('the greeting', options.path)),
      REPLY_TIMEOUT_MS,
    );
    // QEMU's last event tells a shutdown from a crash.
    this.socket = readToEndAfterBrokenPipe(connect(options.path));
    this.socket.setEncoding('utf8');
    this.socket.on('data', (text: string) => this.receive(text));
    this.socket.on('error', (cause) => this.fail(connectionLostError(options.path, cause)));
    this.socket.on('close', () => this.fail(connectionLostError(options.path, undefined)));
  }

  /**
   * Hands the open connection to a new listener. Closing and reconnecting instead could fail,
   * because QEMU accepts only one client and may not have noticed the close yet.
   */
  subscribe(listener: QmpListener): void {
    this.listener = listener;
  }

  execute(
    command: string,
    options: Readonly<Record<string, unknown>>,
    done: Completion<unknown>,
  ): void {
    const refusalError =
      this.closeError ??
      (this.pendingCommands.size >= PENDING_COMMANDS_MAX
        ? tooManyCommandsError(PENDING_COMMANDS_MAX)
        : null);
    if (refusalError !== null) {
      setImmediate(done, failed(refusalError));
      return;
    }
    const knownAnswer = this.constantAnswers.get(command);
    if (knownAnswer !== undefined) {
      setImmediate(done, knownAnswer);
      return;
    }
    const id = this.nextId;
    this.nextId += 1;
    const timer = setTimeout(() => {
      this.pendingCommands.delete(id);
      done(failed(timeoutError(command, this.path)));
    }, REPLY_TIMEOUT_MS);
    this.pendingCommands.set(id, { command, done, timer });
    // QEMU reads a command with one poll and one read for each byte, so every byte counts.
    const argumentsField = Object.keys(options).length > 0 && { arguments: options };
    this.socket.write(`${JSON.stringify({ execute: command, ...argumentsField, id })}\n`);
  }

  /**
   * The promise form of `execute`. Rejects with a `DwcpError`. Several inspections of a VM may ask
   * at once, so their commands wait in a queue instead of being refused.
   */
  ask<T>(command: string, options: Readonly<Record<string, unknown>> = {}): Promise<T> {
    if (this.queuedCommands.length >= QUEUED_COMMANDS_MAX)
      return Promise.reject(tooManyCommandsError(QUEUED_COMMANDS_MAX));
    return toPromise<unknown>((done) => {
      this.queuedCommands.push({ command, options, done });
      this.sendQueued();
    }) as Promise<T>;
  }

  /**
   * Gives QEMU a copy of `fd`. The descriptor travels with a space between two
   * commands, and QEMU keeps it for the `getfd` that follows.
   */
  passDescriptor(fdname: string, fd: number): Promise<unknown> {
    const { socket } = this;
    const isSent =
      socket.writableLength === 0 && sockets.sendDescriptor(descriptorOf(socket), SPACE_BYTE, fd);
    if (!isSent) return Promise.reject(socketPassingError(this.path));
    return toPromise((done) => this.execute('getfd', { fdname }, done));
  }

  /** Closes the connection without calling `onClose`. QEMU keeps running. Idempotent. */
  close(): void {
    this.end(
      new DwcpError(
        'ERR_DWCP_CLOSED',
        `a command to QEMU got no answer because the agent closed the QMP connection ${this.path}`,
        {
          hint: 'The agent is shutting down, or this VM was removed from its list of VMs. See: dwcp vm list',
        },
      ),
    );
  }

  private sendQueued(): void {
    const next =
      this.queriesInFlight < CONCURRENT_QUERIES_MAX ? this.queuedCommands.shift() : undefined;
    if (next === undefined) return;
    this.queriesInFlight += 1;
    this.execute(next.command, next.options, (outcome) => {
      this.queriesInFlight -= 1;
      next.done(outcome);
      if (outcome.ok || outcome.error.code !== 'ERR_DWCP_TIMEOUT') return this.sendQueued();
      // QEMU answers in order, so each of these would only wait for a timeout of its own.
      for (const { command, done } of this.queuedCommands.splice(0))
        done(failed(timeoutError(command, this.path)));
    });
  }

  private receive(text: string): void {
    this.unparsedText += text;
    for (
      let end = this.unparsedText.indexOf('\n');
      end >= 0;
      end = this.unparsedText.indexOf('\n')
    ) {
      const line = this.unparsedText.slice(0, end).trim();
      this.unparsedText = this.unparsedText.slice(end + 1);
      if (line !== '' && this.closeError === null) this.handleLine(line);
    }
    if (this.unparsedText.length > MAX_LINE_BYTES)
      this.fail(malformedReplyError('a line is too long'));
  }

  private handleLine(line: string): void {
    const message = readJson(line);
    if (!isJsonObject(message))
      this.fail(malformedReplyError(`not a JSON object: ${line.slice(0, 80)}`));
    else if ('QMP' in message) this.negotiateCapabilities();
    else if (typeof message['event'] === 'string') {
      const data = message['data'];
      this.listener.onEvent({ name: message['event'], data: isJsonObject(data) ? data : {} });
    } else this.answer(message);
  }

  private answer(message: Readonly<Record<string, unknown>>): void {
    const id = message['id'];
    const pending = typeof id === 'number' ? this.pendingCommands.get(id) : undefined;
    // Ignore a late reply to a command that has already timed out.
    if (pending === undefined || typeof id !== 'number') return;
    this.pendingCommands.delete(id);
    clearTimeout(pending.timer);
    const { command } = pending;
    const { error } = message;
    const outcome =
      'return' in message
        ? succeeded(message['return'])
        : failed(commandFailedError(command, error));
    const isFinal = outcome.ok || (isJsonObject(error) && error['class'] === 'CommandNotFound');
    if (isFinal && CONSTANT_QUERIES.has(command)) this.constantAnswers.set(command, outcome);
    pending.done(outcome);
  }

  private negotiateCapabilities(): void {
    this.execute('qmp_capabilities', {}, (outcome) => {
      if (!outcome.ok) return this.fail(outcome.error);
      clearTimeout(this.handshakeTimer);
      const onOpened = this.onOpened;
      this.onOpened = null;
      onOpened?.(succeeded(this));
    });
  }

  private fail(error: DwcpError): void {
    if (this.closeError !== null) return;
    const onOpened = this.onOpened;
    this.onOpened = null;
    this.end(error);
    if (onOpened === null) this.listener.onClose(error);
    else onOpened(failed(error));
  }

  private end(error: DwcpError): void {
    if (this.closeError !== null) return;
    this.closeError = error;
    clearTimeout(this.handshakeTimer);
    this.socket.destroy();
    for (const { done, timer } of this.pendingCommands.values()) {
      clearTimeout(timer);
      setImmediate(done, failed(error));
    }
    this.pendingCommands.clear();
  }
}

function commandFailedError(command: string, error: unknown): DwcpError {
  const why = isJsonObject(error) ? `${error['class']}: ${error['desc']}` : 'no reason given';
  return new DwcpError('ERR_DWCP_QMP', `QEMU refused ${command}: ${why}`, {
    hint: 'Fix the cause that QEMU names, then try again.',
  });
}

function timeoutError(what: string, path: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_TIMEOUT',
    `QEMU gave no answer to ${what} on its QMP socket ${path} in ${REPLY_TIMEOUT_MS} ms`,
    {
      hint: 'QEMU allows one QMP client at a time, and a stopped process does not answer. Disconnect other clients, and check the process with ps.',
    },
  );
}

function connectionLostError(path: string, cause: unknown): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_FAILED', `the QMP connection ${path} was lost`, {
    ...(cause === undefined ? {} : { cause }),
    hint: 'Check that the QEMU process is still running and that this is its -qmp socket.',
  });
}

function malformedReplyError(what: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_PROTOCOL',
    `unexpected data on QEMU's monitor socket, which must speak QMP: ${what}`,
    {
      hint: 'Check that the socket is a QMP monitor (-qmp), not a human monitor or a console.',
    },
  );
}

function socketPassingError(path: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_FAILED', `cannot pass a socket to QEMU through ${path}`, {
    hint: 'Check that the QEMU process is still running.',
  });
}

function tooManyCommandsError(count: number): DwcpError {
  return new DwcpError(
    'ERR_DWCP_LIMIT',
    `cannot send another command to QEMU: ${count} QMP commands are already waiting for its answer`,
    {
      hint: 'QEMU is slow to answer. Check its process, and try again.',
    },
  );
}
