/** The real libvirtd, by its RPC on a unix socket. The numbers are those of remote_protocol.x. */

import { existsSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import {
  type DomainId,
  type DomainState,
  LIST_FILTERS,
  type LibvirtConnection,
  type LibvirtDaemon,
  type LifecycleEvent,
  type MigrationPhaseInput,
} from '../../../ports/libvirt/daemon.ts';
import type { ExceededThreshold } from '../../../ports/write-watch.ts';
import { HOST_FILES } from '../../../system/host-files.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../util/errors.ts';
import { toPromise } from '../../../util/promised.ts';
import { readPools } from '../../storage/libvirt-pools.ts';
import { readDiskWrites, readExceededThreshold } from './disk-writes.ts';
import { readJobOfPause, readJobOfStatistics } from './foreign-job.ts';
import { candidateSocketsFor, libvirtRootOf } from './installation.ts';
import { startJobKeeper } from './keeper.ts';
import { type PoolAccess, withPoolVolumeRefresh } from './pool-volumes.ts';
import { type RpcCall, RpcChannel } from './rpc.ts';
import { snapshotCalls } from './snapshots.ts';
import {
  bytes,
  domain,
  int,
  long,
  malformedMessageError,
  optional,
  parameters,
  text,
  type XdrReader,
} from './xdr.ts';

export const REMOTE_RPC_PROGRAM = 0x20008086;
const QEMU_RPC_PROGRAM = 0x20008087;
const QEMU_MONITOR_PROCEDURE = 1;
const PROCEDURES = {
  open: 1,
  close: 2,
  define: 11,
  destroy: 12,
  xml: 14,
  autostart: 15,
  lookup: 23,
  resume: 28,
  setAutostart: 29,
  shutdown: 33,
  suspend: 34,
  authList: 66,
  refreshPool: 83,
  lookupPool: 84,
  lookupVolume: 95,
  volumePath: 100,
  isPersistent: 151,
  version: 157,
  jobInfo: 163,
  abortJob: 164,
  managedSave: 182,
  start: 196,
  state: 212,
  undefine: 231,
  restore: 233,
  list: 273,
  jobStatistics: 298,
  begin: 302,
  prepare: 303,
  perform: 305,
  finish: 306,
  confirm: 307,
  watch: 316,
  lifecycleEvent: 318,
  statistics: 344,
  thresholdEvent: 385,
  setThreshold: 386,
} as const;
const THRESHOLD_EVENT_ID = 24;
const BLOCK_STATISTICS = 1 << 5;
const LIBVIRT_ERROR_CODES = {
  noDomain: 42,
  invalidOperation: 55,
  unsupportedOperation: 84,
} as const;
/** Removes a managed save, which would otherwise refuse the call. Keeps NVRAM and TPM state. */
const UNDEFINE_FLAGS = 1 | 8 | 64;
const RESTORE_PAUSED_FLAG = 4;
const NO_FLAGS = int(0);
const NO_COOKIE = bytes(new Uint8Array());
const OFF_STATE: DomainState = { state: 'off', pausedBy: null };
const STATE_BY_CODE: Readonly<Record<number, DomainState['state']>> = {
  1: 'running',
  3: 'paused',
  5: 'off',
  7: 'asleep',
};
/** By libvirt's reason for being off: shut down, destroyed, crashed, migrated, saved, reverted. */
const IS_CRASH_BY_SHUTOFF_REASON: Readonly<Record<number, boolean>> = {
  1: false,
  2: false,
  3: true,
  4: false,
  5: false,
  7: false,
};
const PAUSE_CAUSE_BY_REASON: Readonly<Record<number, DomainState['pausedBy']>> = {
  1: 'user',
  2: 'migration',
  11: 'migration',
};

export function libvirtDaemon(path: string): LibvirtDaemon {
  const wrap: ChannelWrapper<LibvirtConnection> = (channel, socket) =>
    withPoolVolumeRefresh(
      createLibvirtConnection(channel, socket),
      createPoolAccess(channel, path),
    );
  return { connect: (done) => openChannel(path, wrap, done) };
}

/** Connects to libvirtd, and completes with what `wrap` makes of the channel. */
export function openChannel<T>(path: string, wrap: ChannelWrapper<T>, done: Completion<T>): void {
  connectToFirstLiveSocket(candidateSocketsFor(path).filter(existsSync), path, wrap, done);
}

type ChannelWrapper<T> = (channel: RpcChannel, socket: Socket) => T;

/** A daemon that no longer runs may have left its socket behind. */
function connectToFirstLiveSocket<T>(
  paths: readonly string[],
  configuredPath: string,
  wrap: ChannelWrapper<T>,
  done: Completion<T>,
): void {
  const [path = configuredPath, ...others] = paths;
  const socket = connect(path);
  const onConnectError = (error: Error): void =>
    others.length > 0
      ? connectToFirstLiveSocket(others, configuredPath, wrap, done)
      : done(failed(libvirtUnreachableError(path, error)));
  socket.once('error', onConnectError).once('connect', () => {
    socket.off('error', onConnectError);
    const channel = new RpcChannel(socket);
    openLibvirtSession(channel, (opened) => {
      if (!opened.ok) channel.close();
      done(opened.ok ? succeeded(wrap(channel, socket)) : opened);
    });
  });
}

function openLibvirtSession(channel: RpcChannel, done: Completion<void>): void {
  // Asking for the kinds of authentication is what lets root past polkit.
  channel.call(buildRpcCall('authList', [], ignoreReply), (authListReply) => {
    if (!authListReply.ok) done(authListReply);
    else
      channel.call(
        buildRpcCall('open', [optional(text('qemu:///system')), NO_FLAGS], ignoreReply),
        done,
      );
  });
}

function createLibvirtConnection(channel: RpcChannel, socket: Socket): LibvirtConnection {
  const ask = <T>(done: Completion<T>, ...call: Parameters<typeof buildRpcCall<T>>): void =>
    channel.call(buildRpcCall(...call), done);
  let hasConnectionKeeper = false;
  const listeners: ((event: LifecycleEvent) => void)[] = [];
  const thresholdListeners: ((event: ExceededThreshold) => void)[] = [];
  channel.decodeEventToCallback = (program, procedure, body) => {
    if (program !== REMOTE_RPC_PROGRAM) return null;
    if (procedure === PROCEDURES.thresholdEvent) {
      const [callbackId, event] = [body.int(), readExceededThreshold(body)];
      return () => thresholdListeners[callbackId]?.(event);
    }
    if (procedure !== PROCEDURES.lifecycleEvent) return null;
    const callbackId = body.int();
    const event = { domain: body.domain(), event: body.int(), detail: body.int() };
    return () => listeners[callbackId]?.(event);
  };
  const readBoolean = (reply: XdrReader): boolean => reply.int() !== 0;
  const encodePhase = (phase: MigrationPhaseInput): Buffer[] => [
    parameters(phase.parameters),
    bytes(phase.cookie),
    int(phase.flags),
  ];
  return {
    ...snapshotCalls(channel, REMOTE_RPC_PROGRAM),
    version: (done) => ask(done, 'version', [], (reply) => reply.long()),
    list: (filter, done) =>
      ask(done, 'list', [int(1), int(LIST_FILTERS[filter])], (reply) =>
        reply.list(() => reply.domain()),
      ),
    lookup: (name, done) =>
      ask(done, 'lookup', [text(name)], readDomain, { [LIBVIRT_ERROR_CODES.noDomain]: null }),
    state: (id, done) =>
      ask(done, 'state', [domain(id), NO_FLAGS], readState, {
        [LIBVIRT_ERROR_CODES.noDomain]: OFF_STATE,
      }),
    xml: (id, flags, done) => ask(done, 'xml', [domain(id), int(flags)], (reply) => reply.text()),
    isPersistent: (id, done) => ask(done, 'isPersistent', [domain(id)], readBoolean),
    define: (xml, done) => ask(done, 'define', [text(xml)], readDomain),
    undefine: (id, done) => ask(done, 'undefine', [domain(id), int(UNDEFINE_FLAGS)], ignoreReply),
    start: (id, done) => ask(done, 'start', [domain(id), NO_FLAGS], ignoreReply),
    suspend: (id, done) => ask(done, 'suspend', [domain(id)], ignoreReply),
    resume: (id, done) => ask(done, 'resume', [domain(id)], ignoreReply),
    shutdown: (id, done) => ask(done, 'shutdown', [domain(id)], ignoreReply),
    restorePaused: (path, done) =>
      ask(done, 'restore', [text(path), optional(null), int(RESTORE_PAUSED_FLAG)], ignoreReply),
    managedSave: (id, done) => ask(done, 'managedSave', [domain(id), NO_FLAGS], ignoreReply),
    destroy: (id, done) => ask(done, 'destroy', [domain(id)], ignoreReply),
    autostart: (id, done) => ask(done, 'autostart', [domain(id)], readBoolean),
    setAutostart: (id, isOn, done) =>
      ask(done, 'setAutostart', [domain(id), int(+isOn)], ignoreReply),
    qmp: (id, command, args, done) => channel.call(qmpCall(id, command, args), done),
    hasJob: (id, done) =>
      ask(done, 'jobInfo', [domain(id)], readBoolean, {
        [LIBVIRT_ERROR_CODES.noDomain]: false,
        // The domain is not running.
        [LIBVIRT_ERROR_CODES.invalidOperation]: false,
        // An incoming migration has no statistics.
        [LIBVIRT_ERROR_CODES.unsupportedOperation]: true,
      }),
    foreignJob(id, done) {
      const args = [domain(id), NO_FLAGS];
      const askStatistics = (): void =>
        ask(done, 'jobStatistics', args, readJobOfStatistics, {
          [LIBVIRT_ERROR_CODES.invalidOperation]: null,
          [LIBVIRT_ERROR_CODES.unsupportedOperation]: null,
        });
      // The statistics wait for QEMU's monitor, which a job that pauses the domain may occupy.
      channel.call(buildRpcCall('state', args, readJobOfPause), (job) =>
        job.ok && job.value === null ? askStatistics() : done(job),
      );
    },
    abortJob: (id, done) => ask(done, 'abortJob', [domain(id)], ignoreReply),
    beginMigration: (id, flags, done) =>
      ask(done, 'begin', [domain(id), parameters({}), int(flags)], (reply) => ({
        cookie: reply.bytes(),
        xml: reply.text(),
      })),
    prepareMigration: (phase, done) =>
      ask(done, 'prepare', encodePhase(phase), (reply) => reply.bytes()),
    performMigration: (id, phase, done) =>
      ask(done, 'perform', [domain(id), optional(null), ...encodePhase(phase)], ignoreReply),
    finishMigration: (name, flags, isCancelled, done) =>
      ask(
        done,
        'finish',
        [parameters({ destination_name: name }), NO_COOKIE, int(flags), int(+isCancelled)],
        ignoreReply,
      ),
    confirmMigration: (id, flags, isCancelled, done) =>
      ask(
        done,
        'confirm',
        [domain(id), parameters({}), NO_COOKIE, int(flags), int(+isCancelled)],
        ignoreReply,
      ),
    watchLifecycle: (id, listener, done) =>
      ask(done, 'watch', [int(0), optional(domain(id))], (reply) => {
        listeners[reply.int()] = listener;
      }),
    diskWrites: (id, done) =>
      ask(
        done,
        'statistics',
        [int(1), domain(id), int(BLOCK_STATISTICS), NO_FLAGS],
        readDiskWrites,
      ),
    setThreshold: (id, target, thresholdBytes, done) =>
      ask(
        done,
        'setThreshold',
        [domain(id), text(target), long(thresholdBytes), NO_FLAGS],
        ignoreReply,
      ),
    watchThresholds: (id, listener, done) =>
      ask(done, 'watch', [int(THRESHOLD_EVENT_ID), optional(domain(id))], (reply) => {
        thresholdListeners[reply.int()] = listener;
      }),
    startJobKeeper(label, done) {
      hasConnectionKeeper = true;
      if (channel.error === null) startJobKeeper(socket, label, done);
      else setImmediate(done, failed(channel.error));
    },
    onClose: (listener) => channel.onClose(listener),
    // libvirtd logs an error for a connection that ends without Close. A kept one must stay open.
    close: () =>
      channel.close(hasConnectionKeeper ? undefined : buildRpcCall('close', [], ignoreReply)),
  };
}

function createPoolAccess(channel: RpcChannel, socket: string): PoolAccess {
  const ask = <T>(...call: Parameters<typeof buildRpcCall<T>>): Promise<T> =>
    toPromise((done) => channel.call(buildRpcCall(...call), done));
  // A pool is a name and a UUID, and a volume three texts. Both are passed back as they came.
  const readOpaqueHandle = (reply: XdrReader): Buffer => reply.rest();
  const lookup = (pool: string): Promise<Buffer> =>
    ask('lookupPool', [text(pool)], readOpaqueHandle);
  return {
    pools: () => readPools(HOST_FILES, libvirtRootOf(socket)),
    async pathOf({ pool, name }) {
      const volume = await ask('lookupVolume', [await lookup(pool), text(name)], readOpaqueHandle);
      return await ask('volumePath', [volume], (reply) => reply.text());
    },
    refresh: async (pool) => await ask('refreshPool', [await lookup(pool), NO_FLAGS], ignoreReply),
  };
}

function buildRpcCall<T>(
  name: keyof typeof PROCEDURES,
  args: readonly Buffer[],
  read: (reply: XdrReader) => T,
  resultsByErrorCode?: Readonly<Record<number, T>>,
): RpcCall<T> {
  return {
    program: REMOTE_RPC_PROGRAM,
    procedure: PROCEDURES[name],
    args,
    read,
    resultsByErrorCode,
  };
}

const ignoreReply = (): void => undefined;
const readDomain = (reply: XdrReader): DomainId => reply.domain();

function readState(reply: XdrReader): DomainState {
  const state = STATE_BY_CODE[reply.int()] ?? 'other';
  const hasCrashed = state === 'off' ? IS_CRASH_BY_SHUTOFF_REASON[reply.int()] : undefined;
  if (hasCrashed !== undefined) return { ...OFF_STATE, hasCrashed };
  return {
    state,
    pausedBy: state === 'paused' ? (PAUSE_CAUSE_BY_REASON[reply.int()] ?? 'other') : null,
  };
}

function qmpCall(id: DomainId, execute: string, args: unknown): RpcCall<unknown> {
  const command = text(JSON.stringify({ execute, arguments: args }));
  const read = (reply: XdrReader): unknown => {
    const answer = parseQmpReply(reply.text());
    if ('return' in answer) return answer.return;
    return new DwcpError('ERR_DWCP_QMP', `QEMU refused ${execute}: ${answer.error?.desc}`);
  };
  return {
    program: QEMU_RPC_PROGRAM,
    procedure: QEMU_MONITOR_PROCEDURE,
    args: [domain(id), command, NO_FLAGS],
    read,
  };
}

function parseQmpReply(json: string): {
  readonly return?: unknown;
  readonly error?: { readonly desc?: string };
} {
  try {
    return { ...JSON.parse(json) };
  } catch {
    throw malformedMessageError('an answer of QEMU that is not JSON');
  }
}

function libvirtUnreachableError(path: string, cause: NodeJS.ErrnoException): DwcpError {
  const why = {
    ENOENT: 'libvirt is not installed or not running',
    ECONNREFUSED: 'libvirtd is not running',
    EACCES: "the agent's user may not use it",
  }[cause.code ?? ''];
  return new DwcpError('ERR_DWCP_CLOSED', `cannot connect to ${path}: ${why ?? cause.message}`, {
    hint: 'Run "dwcp doctor --libvirt" on this host.',
    cause,
    ...(cause.code === undefined ? {} : { errno: cause.code }),
  });
}
