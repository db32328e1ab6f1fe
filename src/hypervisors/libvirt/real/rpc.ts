/** Calls, replies and events of libvirt's RPC on one socket. `daemon.ts` knows the procedures. */
import type { Duplex } from 'node:stream';
import { type Completion, DwcpError, failed, outcomeOf } from '../../../util/errors.ts';
import { int, malformedMessageError, XdrReader } from './xdr.ts';

const HEADER_BYTES = 28;
/** libvirt's own limit. */
const MESSAGE_BYTES_MAX = 32 * 2 ** 20;
const PENDING_CALLS_MAX = 4096;
const CLOSE_LINGER_MS = 1_000;
const RPC_VERSION = 1;
const MESSAGE_KIND = { call: 0, reply: 1, event: 2 } as const;

export interface RpcCall<T> {
  readonly program: number;
  readonly procedure: number;
  readonly args: readonly Buffer[];
  read(reply: XdrReader): T;
  /** The refusals that are answers, by libvirt's error number. */
  readonly resultsByErrorCode?: Readonly<Record<number, T>> | undefined;
}

interface PendingCall {
  readonly call: RpcCall<unknown>;
  readonly done: Completion<unknown>;
}

export class RpcChannel {
  /** Returns what to do about an event. It only reads, and may throw for a malformed one. */
  decodeEventToCallback: (
    program: number,
    procedure: number,
    body: XdrReader,
  ) => (() => void) | null = () => null;
  readonly #socket: Duplex;
  readonly #pendingCallsBySerial = new Map<number, PendingCall>();
  readonly #closeListeners: ((error: DwcpError) => void)[] = [];
  #bufferedChunks: Buffer[] = [];
  #bufferedBytes = 0;
  #bytesNeededToParse = 4;
  #lastCallSerial = 0;
  #closeReason: { readonly error: DwcpError; readonly isLost: boolean } | null = null;

  constructor(socket: Duplex) {
    this.#socket = socket;
    socket.on('data', (part: Buffer) => this.#receive(part));
    socket.on('error', (error) =>
      this.#end(connectionClosedError(`failed: ${error.message}`), true),
    );
    socket.on('close', () => this.#end(connectionClosedError('was closed by libvirtd'), true));
  }

  get error(): DwcpError | null {
    return this.#closeReason?.error ?? null;
  }

  call<T>(call: RpcCall<T>, done: Completion<T>): void {
    const refusal =
      this.error ??
      (this.#pendingCallsBySerial.size < PENDING_CALLS_MAX ? null : tooManyCallsError());
    if (refusal !== null) {
      setImmediate(done, failed<T>(refusal));
      return;
    }
    this.#lastCallSerial = (this.#lastCallSerial + 1) | 0;
    this.#pendingCallsBySerial.set(this.#lastCallSerial, {
      call,
      done: done as Completion<unknown>,
    });
    const length = call.args.reduce((sum, part) => sum + part.length, HEADER_BYTES);
    const header = [
      length,
      call.program,
      RPC_VERSION,
      call.procedure,
      MESSAGE_KIND.call,
      this.#lastCallSerial,
      0,
    ];
    this.#socket.write(Buffer.concat([...header.map(int), ...call.args]));
  }

  onClose(listener: (error: DwcpError) => void): void {
    if (this.#closeReason === null) this.#closeListeners.push(listener);
    else if (this.#closeReason.isLost) setImmediate(listener, this.#closeReason.error);
  }

  /** `closeCall` asks libvirtd to close its side first. It is sent only if no other call is pending. */
  close(closeCall?: RpcCall<unknown>): void {
    const shouldLinger =
      closeCall !== undefined &&
      this.#closeReason === null &&
      this.#pendingCallsBySerial.size === 0;
    if (shouldLinger) this.call(closeCall, () => {});
    this.#closeListeners.length = 0;
    this.#end(connectionClosedError('was closed by the agent'), false, shouldLinger);
  }

  #end(error: DwcpError, isLost: boolean, shouldLinger = false): void {
    if (this.#closeReason !== null) return;
    this.#closeReason = { error, isLost };
    // `end` would shut the connection down for a keeper too.
    if (shouldLinger) setTimeout(() => this.#socket.destroy(), CLOSE_LINGER_MS).unref();
    else this.#socket.destroy();
    setImmediate(() => {
      for (const { done } of this.#pendingCallsBySerial.values()) done(failed(error));
      this.#pendingCallsBySerial.clear();
      for (const listener of this.#closeListeners.splice(0)) listener(error);
    });
  }

  #receive(part: Buffer): void {
    this.#bufferedChunks.push(part);
    this.#bufferedBytes += part.length;
    if (this.#bufferedBytes < this.#bytesNeededToParse) return;
    let rest = Buffer.concat(this.#bufferedChunks);
    while (this.#closeReason === null) {
      this.#bytesNeededToParse = rest.length < 4 ? HEADER_BYTES : rest.readUInt32BE();
      if (this.#bytesNeededToParse < HEADER_BYTES || this.#bytesNeededToParse > MESSAGE_BYTES_MAX) {
        this.#closeOnProtocolError(
          malformedMessageError(`a message of ${this.#bytesNeededToParse} bytes`),
        );
      } else if (rest.length >= this.#bytesNeededToParse) {
        const message = new XdrReader(rest.subarray(4, this.#bytesNeededToParse));
        rest = rest.subarray(this.#bytesNeededToParse);
        const deferredCallback = outcomeOf(() => this.#read(message));
        if (deferredCallback.ok) deferredCallback.value?.();
        else this.#closeOnProtocolError(deferredCallback.error);
      } else break;
    }
    if (rest.length < 4) this.#bytesNeededToParse = 4;
    this.#bufferedChunks = [rest];
    this.#bufferedBytes = rest.length;
  }

  /** After bytes that make no sense, nobody knows which of the pending calls have run. */
  #closeOnProtocolError({ message, hint }: DwcpError): void {
    this.#end(new DwcpError('ERR_DWCP_CLOSED', message, { hint: hint ?? '' }), true);
  }

  /** Reads the whole message before anybody reacts, so that a listener's error is not taken for ours. */
  #read(message: XdrReader): (() => void) | null {
    const [program, _version, procedure] = [message.int(), message.int(), message.int()];
    const [kind, serial, status] = [message.int(), message.int(), message.int()];
    if (kind === MESSAGE_KIND.event) return this.decodeEventToCallback(program, procedure, message);
    const pending = this.#pendingCallsBySerial.get(serial);
    if (kind !== MESSAGE_KIND.reply || pending?.call.procedure !== procedure) {
      throw malformedMessageError('a reply to no call');
    }
    const { call, done } = pending;
    const value = status === 0 ? call.read(message) : readErrorReply(message, call);
    this.#pendingCallsBySerial.delete(serial);
    return () => done(value instanceof DwcpError ? failed(value) : { ok: true, value });
  }
}

function readErrorReply(body: XdrReader, { resultsByErrorCode = {} }: RpcCall<unknown>): unknown {
  const [errorCode, _subsystem, hasText] = [body.int(), body.int(), body.int()];
  if (errorCode in resultsByErrorCode) return resultsByErrorCode[errorCode];
  const message = hasText === 0 ? `error ${errorCode}` : body.text();
  return new DwcpError('ERR_DWCP_GUEST_STATE', `libvirt: ${message}`);
}

const connectionClosedError = (reason: string): DwcpError =>
  new DwcpError('ERR_DWCP_CLOSED', `the connection to libvirtd ${reason}`);
const tooManyCallsError = (): DwcpError =>
  new DwcpError('ERR_DWCP_LIMIT', `libvirtd has not answered ${PENDING_CALLS_MAX} calls`);
