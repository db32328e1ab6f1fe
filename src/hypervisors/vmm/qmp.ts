/**
 * A client for the QEMU Machine Protocol (QMP): JSON lines over a Unix socket. Each reply carries
 * its command's id, and events arrive in between. All buffers are bounded, in case QEMU is broken
 * or hostile.
 */
import { connect, type Socket } from 'node:net';
import { sockets } from '../../native.ts';
import type { DedicatedConnection } from '../../ports/transport.ts';
import type { QmpEvent } from '../../ports/vmm/process.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { toPromise } from '../../util/promised.ts';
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
const MAX_PENDING = 64;
/** The share of `ask` in the pending commands. The rest is kept for those that pause or resume a VM. */
const CONCURRENT_QUERIES_MAX = 32;
const MAX_QUEUED = 4_096;
const TIMEOUT_MS = 10_000;
const SPACE = 0x20;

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
  private readonly pending = new Map<number, PendingCommand>();
  private readonly queued: QueuedCommand[] = [];
  private asked = 0;
  private nextId = 1;
  private text = '';
  private closedBy: DwcpError | null = null;
  private opening: Completion<Qmp> | null;
  private readonly openTimer: NodeJS.Timeout;

  /** Connects, reads the greeting and leaves negotiation mode. */
  static open(options: QmpOptions, done: Completion<Qmp>): void {
    new Qmp(options, done);
  }

  private constructor(options: QmpOptions, done: Completion<Qmp>) {
    this.path = options.path;
    this.listener = options;
    this.opening = done;
    this.openTimer = setTimeout(
      () => this.fail(timeoutError('the greeting', options.path)),
      TIMEOUT_MS,
    );
    this.socket = connect(options.path);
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
    const refused =
      this.closedBy ??
      (this.pending.size >= MAX_PENDING ? tooManyCommandsError(MAX_PENDING) : null);
    if (refused !== null) {
      setImmediate(done, failed(refused));
      return;
    }
    const id = this.nextId;
    this.nextId += 1;
    const timer = setTimeout(() => {
      this.pending.delete(id);
      done(failed(timeoutError(command, this.path)));
    }, TIMEOUT_MS);
    this.pending.set(id, { command, done, timer });
    // QEMU reads a command with one poll and one read for each byte, so every byte counts.
    const argumentsField = Object.keys(options).length > 0 && { arguments: options };
    this.socket.write(`${JSON.stringify({ execute: command, ...argumentsField, id })}\n`);
  }

  /**
   * The promise form of `execute`. Rejects with a `DwcpError`. Several inspections of a VM may ask
   * at once, so their commands wait in a queue instead of being refused.
   */
  ask<T>(command: string, options: Readonly<Record<string, unknown>> = {}): Promise<T> {
    if (this.queued.length >= MAX_QUEUED) return Promise.reject(tooManyCommandsError(MAX_QUEUED));
    return toPromise<unknown>((done) => {
      this.queued.push({ command, options, done });
      this.sendQueued();
    }) as Promise<T>;
  }

  /**
   * Gives QEMU a copy of the connection's socket. The descriptor travels with a space between two
   * commands, and QEMU keeps it for the `getfd` that follows.
   */
  giveConnection(fdname: string, connection: Pick<DedicatedConnection, 'fd'>): Promise<unknown> {
    const { socket } = this;
    const isSent =
      socket.writableLength === 0 &&
      sockets.sendDescriptor(descriptorOf(socket), SPACE, connection.fd());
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
    const next = this.asked < CONCURRENT_QUERIES_MAX ? this.queued.shift() : undefined;
    if (next === undefined) return;
    this.asked += 1;
    this.execute(next.command, next.options, (outcome) => {
      this.asked -= 1;
      next.done(outcome);
      if (outcome.ok || outcome.error.code !== 'ERR_DWCP_TIMEOUT') return this.sendQueued();
      // QEMU answers in order, so each of these would only wait for a timeout of its own.
      for (const { command, done } of this.queued.splice(0))
        done(failed(timeoutError(command, this.path)));
    });
  }

  private receive(text: string): void {
    this.text += text;
    for (let end = this.text.indexOf('\n'); end >= 0; end = this.text.indexOf('\n')) {
      const line = this.text.slice(0, end).trim();
      this.text = this.text.slice(end + 1);
      if (line !== '' && this.closedBy === null) this.readLine(line);
    }
    if (this.text.length > MAX_LINE_BYTES) this.fail(malformedReplyError('a line is too long'));
  }

  private readLine(line: string): void {
    const message = parseObject(line);
    if (message === null) this.fail(malformedReplyError(`not a JSON object: ${line.slice(0, 80)}`));
    else if ('QMP' in message) this.greet();
    else if (typeof message['event'] === 'string') {
      const data = message['data'];
      this.listener.onEvent({ name: message['event'], data: isObject(data) ? data : {} });
    } else this.answer(message);
  }

  private answer(message: Readonly<Record<string, unknown>>): void {
    const id = message['id'];
    const pending = typeof id === 'number' ? this.pending.get(id) : undefined;
    // Ignore a late reply to a command that has already timed out.
    if (pending === undefined || typeof id !== 'number') return;
    this.pending.delete(id);
    clearTimeout(pending.timer);
    if ('return' in message) pending.done(succeeded(message['return']));
    else pending.done(failed(commandFailedError(pending.command, message['error'])));
  }

  private greet(): void {
    this.execute('qmp_capabilities', {}, (outcome) => {
      if (!outcome.ok) return this.fail(outcome.error);
      clearTimeout(this.openTimer);
      const opening = this.opening;
      this.opening = null;
      opening?.(succeeded(this));
    });
  }

  private fail(error: DwcpError): void {
    if (this.closedBy !== null) return;
    const opening = this.opening;
    this.opening = null;
    this.end(error);
    if (opening === null) this.listener.onClose(error);
    else opening(failed(error));
  }

  private end(error: DwcpError): void {
    if (this.closedBy !== null) return;
    this.closedBy = error;
    clearTimeout(this.openTimer);
    this.socket.destroy();
    for (const { done, timer } of this.pending.values()) {
      clearTimeout(timer);
      setImmediate(done, failed(error));
    }
    this.pending.clear();
  }
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function parseObject(line: string): Readonly<Record<string, unknown>> | null {
  try {
    const value: unknown = JSON.parse(line);
    return isObject(value) ? value : null;
  } catch {
    return null;
  }
}

function commandFailedError(command: string, error: unknown): DwcpError {
  const why = isObject(error) ? `${error['class']}: ${error['desc']}` : 'no reason given';
  return new DwcpError('ERR_DWCP_QMP', `QEMU refused ${command}: ${why}`, {
    hint: 'Fix the cause that QEMU names, then try again.',
  });
}

function timeoutError(what: string, path: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_TIMEOUT',
    `QEMU gave no answer to ${what} on its QMP socket ${path} in ${TIMEOUT_MS} ms`,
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
