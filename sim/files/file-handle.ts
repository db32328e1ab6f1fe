/** The `FileHandle` of `node:fs/promises`, and the writing of iterables, which only promises offer. */
import { EventEmitter } from 'node:events';
import type { ReadStream, WriteStream } from 'node:fs';
import { createInterface, type Interface } from 'node:readline';
import { type Options, optionsOf, throwIfAborted } from './arguments.ts';
import { createStream, type StreamKind, withReadBuffer } from './callbacks.ts';
import type { HostFiles } from './host-files.ts';

type Chunks = Iterable<unknown> | AsyncIterable<unknown>;

export class SimFileHandle extends EventEmitter {
  /** -1 once the handle is closed. */
  fd: number;
  readonly #files: HostFiles;
  /** The calls and streams for which `close` waits. */
  readonly #users = new Set<Promise<unknown>>();
  #closing: Promise<void> | null = null;

  constructor(files: HostFiles, fd: number) {
    super();
    this.#files = files;
    this.fd = fd;
  }

  async read(...given: unknown[]): Promise<object> {
    const args = withReadBuffer(given);
    return { bytesRead: await this.#call('read', ...args), buffer: args[0] };
  }

  async readv(buffers: unknown, position?: unknown): Promise<object> {
    return { bytesRead: await this.#call('readv', buffers, position), buffers };
  }

  async write(buffer: unknown, ...rest: unknown[]): Promise<object> {
    // Node answers this without a system call, even for a file that is not open for writing.
    const isEmpty = this.fd !== -1 && ArrayBuffer.isView(buffer) && buffer.byteLength === 0;
    return { bytesWritten: isEmpty ? 0 : await this.#call('write', buffer, ...rest), buffer };
  }

  async writev(buffers: unknown, position?: unknown): Promise<object> {
    return { bytesWritten: await this.#call('writev', buffers, position), buffers };
  }

  readFile(options?: unknown): Promise<unknown> {
    return this.#call('readFile', options);
  }

  writeFile(data: unknown, options?: unknown): Promise<unknown> {
    // Node ignores `flush` on a handle, so a program that relies on it must lose data here too.
    return this.#use('writeFile', (fd) => {
      const unflushed = { ...optionsOf(options), flush: false };
      return isChunks(data)
        ? writeChunks(this.#files, fd, data, unflushed)
        : this.#files.call('writeFile', fd, data, unflushed);
    });
  }

  appendFile(data: unknown, options?: unknown): Promise<unknown> {
    return this.writeFile(data, options);
  }

  sync(): Promise<unknown> {
    return this.#call('fsync');
  }

  datasync(): Promise<unknown> {
    return this.#call('fdatasync');
  }

  stat(options?: unknown): Promise<unknown> {
    return this.#call('fstat', options);
  }

  truncate(length?: unknown): Promise<unknown> {
    return this.#call('ftruncate', length);
  }

  chmod(mode: unknown): Promise<unknown> {
    return this.#call('fchmod', mode);
  }

  chown(uid: unknown, gid: unknown): Promise<unknown> {
    return this.#call('fchown', uid, gid);
  }

  utimes(atime: unknown, mtime: unknown): Promise<unknown> {
    return this.#call('futimes', atime, mtime);
  }

  readableWebStream(): unknown {
    return this.#files.callSync('readableWebStream');
  }

  createReadStream(options?: unknown): ReadStream {
    return this.#stream('createReadStream', options) as ReadStream;
  }

  createWriteStream(options?: unknown): WriteStream {
    return this.#stream('createWriteStream', options) as WriteStream;
  }

  readLines(options?: unknown): Interface {
    const input = this.createReadStream(options);
    return createInterface({ input, crlfDelay: Number.POSITIVE_INFINITY });
  }

  close(): Promise<void> {
    if (this.#closing !== null) return this.#closing;
    this.#closing = this.#closeWhenUnused();
    this.emit('close');
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #closeWhenUnused(): Promise<void> {
    while (this.#users.size > 0) await Promise.allSettled(this.#users);
    const { fd } = this;
    this.fd = -1;
    await this.#files.call('close', fd);
  }

  #call(name: string, ...args: unknown[]): Promise<unknown> {
    return this.#use(name, (fd) => this.#files.call(name, fd, ...args));
  }

  async #use(syscall: string, work: (fd: number) => Promise<unknown>): Promise<unknown> {
    if (this.fd === -1) throw Object.assign(new Error('file closed'), { code: 'EBADF', syscall });
    const pending = work(this.fd);
    this.#users.add(pending);
    try {
      return await pending;
    } finally {
      this.#users.delete(pending);
    }
  }

  /** Closing the handle ends the stream, and the reverse. */
  #stream(kind: StreamKind, given: unknown): ReadStream | WriteStream {
    let release = (): void => {};
    const close = (_fd: number, done: (error?: unknown) => void): void => {
      release();
      this.close().then(() => done(), done);
    };
    const options = { ...optionsOf(given), fd: this.fd };
    const stream = createStream(this.#files, kind, undefined, options, { close });
    const isReleased = new Promise<void>((resolve) => {
      release = resolve;
    });
    void this.#use(kind, () => isReleased);
    this.once('close', () => {
      const isIdle = !('writable' in stream) || stream.writableFinished || stream.errored !== null;
      if (isIdle) stream.destroy();
      else stream.close();
    });
    return stream;
  }
}

export function isChunks(data: unknown): data is Chunks {
  if (typeof data !== 'object' || data === null || ArrayBuffer.isView(data)) return false;
  return Symbol.iterator in data || Symbol.asyncIterator in data;
}

export async function writeChunks(
  files: HostFiles,
  fd: unknown,
  chunks: Chunks,
  options: Options,
): Promise<void> {
  for await (const chunk of chunks) {
    throwIfAborted(options);
    const data = typeof chunk === 'string' || ArrayBuffer.isView(chunk) ? chunk : bufferOf(chunk);
    await files.call('writeFile', fd, data, { ...options, flush: false });
  }
  if (options.flush) await files.call('fsync', fd);
}

function bufferOf(chunk: unknown): Buffer {
  return Buffer.from(chunk as ArrayBuffer);
}
