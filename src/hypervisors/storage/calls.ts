/**
 * Runs system calls on storage that may hang. Each gets a thread of its own and a time limit. While
 * one is overdue, other calls on its mount are refused at once. So a hang takes few threads, and
 * no later call overtakes one that may still take effect.
 */
import { constants as fileConstants, readlinkSync } from 'node:fs';
import { constants } from 'node:os';
import { getSystemErrorMap } from 'node:util';
import { type NativeStorageCall, startStorageCall } from '../../native.ts';
import { HOST_FILES } from '../../system/host-files.ts';
import { mountPointOf } from '../../system/mount-table.ts';
import { DwcpError, nullOnError } from '../../util/errors.ts';

export interface StorageRequest {
  /** A name from `native/disk/file_operations.cc`. */
  readonly operation: string;
  /** Absolute, and named in errors. */
  readonly path: string;
  readonly text?: string | Buffer;
  readonly numbers?: readonly number[];
  /** For an operation on a descriptor. */
  readonly file?: OpenFile;
}

export interface OpenFile {
  readonly path: string;
  readonly fd: number;
  /** The path without links. */
  readonly place: string;
}

export interface StorageAnswer {
  readonly bytes: Buffer<ArrayBuffer>;
  readonly place: string;
}

export interface StorageLimits {
  readonly answerMs: number;
  /** For what takes longer the larger a file is, or the busier its disk. */
  readonly bulkMs: number;
}

interface Call {
  readonly request: StorageRequest;
  readonly native: NativeStorageCall;
  readonly startMs: number;
  readonly ended: Promise<void>;
  /** Its caller has given up on it. */
  isAbandoned: boolean;
}

const BULK_OPERATIONS = [
  'fsync',
  'fdatasync',
  'truncate',
  'ftruncate',
  'write',
  'rename',
  'link',
  'symlink',
  'unlink',
  'hashSamples',
];
/** These are never refused, because a descriptor would leak. */
const CLOSING_OPERATIONS = ['close', 'disconnect'];
const THREADS_MAX = 512;
const CONCURRENT_CALLS_PER_MOUNT = 8;
const WAITING_CALLS_PER_MOUNT_MAX = 16_384;

export class StorageCalls {
  readonly #limits: StorageLimits;
  readonly #unfinished = new Set<Call>();
  readonly #queuesByMount = new Map<string, { running: number; waiting: (() => void)[] }>();

  constructor(limits: StorageLimits) {
    this.#limits = limits;
  }

  async run(request: StorageRequest): Promise<StorageAnswer> {
    if (this.#closesLater(request)) return { bytes: Buffer.alloc(0), place: request.path };
    const endTurn = await this.#takeTurn(request);
    try {
      const call = this.#track(request, this.#start(request));
      await waitFor(call, this.#limits.answerMs);
      if (isBulk(request)) {
        endTurn();
        await waitFor(call, this.#limits.bulkMs);
      }
      return this.#answerOf(call);
    } finally {
      endTurn();
    }
  }

  /** The call keeps out of storage that has not answered another one in time. */
  #start(request: StorageRequest): NativeStorageCall {
    const { operation, path, text = '', numbers = [], file } = request;
    const isClosing = CLOSING_OPERATIONS.includes(operation);
    if (!isClosing && this.#unfinished.size >= THREADS_MAX)
      throw hungStorageError(path, `${THREADS_MAX} calls are waiting for storage`);
    const avoided = [...this.#unfinished]
      .filter((call) => !isClosing && isOverdue(call, this.#limits.answerMs))
      .map(({ native }) => storageOf(native.place()));
    try {
      const allNumbers = file ? [file.fd, ...numbers] : numbers;
      return startStorageCall(
        operation,
        file?.place ?? path,
        Buffer.from(text),
        allNumbers,
        avoided,
      );
    } catch (cause) {
      if (!(cause instanceof DwcpError)) throw cause;
      throw hungStorageError(path, `the agent cannot start a thread (${cause.errno})`);
    }
  }

  #track(request: StorageRequest, native: NativeStorageCall): Call {
    const ended = new Promise<void>((resolve) => native.onEnd(resolve)).then(() => {
      this.#unfinished.delete(call);
    });
    const call = { request, native, startMs: performance.now(), ended, isAbandoned: false };
    this.#unfinished.add(call);
    return call;
  }

  #answerOf(call: Call): StorageAnswer {
    return call.native.hasEnded() ? takeAnswer(call.request, call.native) : this.#abandon(call);
  }

  #abandon(call: Call): never {
    const { request, native, ended } = call;
    call.isAbandoned = true;
    if (request.operation === 'open') {
      ended
        .then(() => this.#close('close', openFileFrom(request.path, takeAnswer(request, native))))
        .catch(() => {});
    }
    throw notAnsweringError(request, native);
  }

  /**
   * A thread that hangs may use the descriptor again, so its number stays taken until then. The
   * file itself goes at once, because a child process that inherits it would hang as it starts.
   */
  #closesLater({ operation, file }: StorageRequest): boolean {
    if (operation !== 'close' || file === undefined) return false;
    const users = [...this.#unfinished].filter(
      ({ request, native }) => request.file === file && !native.hasEnded(),
    );
    if (users.length === 0) return false;
    Promise.all([this.#close('disconnect', file), ...users.map(({ ended }) => ended)])
      .then(() => this.#close('close', file))
      .catch(() => {});
    return true;
  }

  async #close(operation: 'close' | 'disconnect', file: OpenFile): Promise<void> {
    const request = { operation, path: file.path, file };
    await this.#track(request, this.#start(request)).ended;
  }

  /** Bounds the threads that a mount takes before its hang is known. Resolves with the turn's end. */
  async #takeTurn({ operation, path, file }: StorageRequest): Promise<() => void> {
    if (CLOSING_OPERATIONS.includes(operation)) return () => {};
    const mount = queueKeyOf(file?.place ?? withoutProcLink(path));
    const queue = this.#queuesByMount.get(mount) ?? { running: 0, waiting: [] };
    this.#queuesByMount.set(mount, queue);
    if (queue.waiting.length >= WAITING_CALLS_PER_MOUNT_MAX)
      throw hungStorageError(path, `${queue.waiting.length} calls are waiting for ${mount}`);
    if (queue.running < CONCURRENT_CALLS_PER_MOUNT) queue.running += 1;
    else await new Promise<void>((resolve) => queue.waiting.push(resolve));
    let hasEnded = false;
    return () => {
      if (hasEnded) return;
      hasEnded = true;
      const next = queue.waiting.shift();
      if (next !== undefined) return next();
      queue.running -= 1;
      if (queue.running === 0) this.#queuesByMount.delete(mount);
    };
  }
}

export function openFileFrom(path: string, { bytes, place }: StorageAnswer): OpenFile {
  return { path, place, fd: Number(bytes.readBigInt64LE()) };
}

function isBulk({ operation, numbers: [flags = 0] = [] }: StorageRequest): boolean {
  if (operation === 'open') return (flags & fileConstants.O_CREAT) !== 0;
  return BULK_OPERATIONS.includes(operation);
}

function isOverdue({ request, native, startMs, isAbandoned }: Call, timeoutMs: number): boolean {
  const isLate = isAbandoned || (!isBulk(request) && performance.now() - startMs >= timeoutMs);
  return isLate && !native.hasEnded();
}

/** Resolves once the call has ended, or after `timeoutMs`. */
async function waitFor({ ended }: Call, timeoutMs: number): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  const timeout = new Promise((resolve) => {
    timer = setTimeout(resolve, timeoutMs);
  });
  await Promise.race([ended, timeout]);
  clearTimeout(timer);
}

/** Throws what `node:fs` would. */
function takeAnswer(request: StorageRequest, native: NativeStorageCall): StorageAnswer {
  const result = native.takeResult();
  if (typeof result !== 'number') return { bytes: result, place: native.place() };
  if (result === constants.errno.ECANCELED) throw notAnsweringError(request, native);
  const { operation: syscall, path } = request;
  const [code, meaning] = describeErrno(result);
  const error = new Error(`${code}: ${meaning}, ${syscall} '${path}'`);
  throw Object.assign(error, { code, errno: -result, syscall, path });
}

/** Node rebuilds this map at every call, and a missing file is a common answer. */
const SYSTEM_ERRORS = getSystemErrorMap();

function describeErrno(errno: number): readonly [code: string, meaning: string] {
  const known = SYSTEM_ERRORS.get(-errno);
  if (known !== undefined) return known;
  const name = Object.entries(constants.errno).find(([, number]) => number === errno)?.[0];
  return [name ?? `errno ${errno}`, 'the storage failed'];
}

/** What hangs together with `place`: its mount, but not all devices or the whole root file system. */
function storageOf(place: string): string {
  const mountPoint = mountPointOf(HOST_FILES, place);
  return mountPoint === '/' || mountPoint === '/dev' ? place : mountPoint;
}

/** Links may lead elsewhere, but following them would touch the storage. */
function queueKeyOf(path: string): string {
  const mountPoint = mountPointOf(HOST_FILES, path);
  return mountPoint === '/dev' ? path : mountPoint;
}

/** Reading such a link touches no storage. */
function withoutProcLink(path: string): string {
  const isLink = /^\/proc\/\d+\/fd\/\d+$/.test(path);
  return (isLink && nullOnError(() => readlinkSync(path))) || path;
}

function notAnsweringError({ path }: StorageRequest, native: NativeStorageCall): DwcpError {
  const place = storageOf(native.place());
  const storage = place === path ? 'its storage' : `the storage at ${place}`;
  return hungStorageError(path, `${storage} does not answer`);
}

export function hungStorageError(path: string, why: string): DwcpError {
  return new DwcpError('ERR_DWCP_STORAGE', `cannot use ${path}: ${why}`, {
    hint: "Check its file server or device in the kernel's log on that host, then try again.",
    errno: 'ETIMEDOUT',
    isRetryable: true,
  });
}
