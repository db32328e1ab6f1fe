/**
 * The only module that loads the addon. Native code throws a message and an errno, which are turned
 * into a `DwcpError` here.
 */
import { createRequire } from 'node:module';
import { DwcpError } from '../util/errors.ts';
import type { AesGcmAddon } from './aes-gcm.ts';
import type { CacheAddon } from './cache.ts';
import type { CodecAddon } from './codec.ts';
import type { DataPlaneCoreAddon } from './core.ts';
import type { DigestAddon } from './digests.ts';
import type { DiskAddon } from './disk.ts';
import type { EngineAddon } from './engine.ts';
import type { MemoryAddon } from './memory.ts';
import type { ProcessAddon } from './processes.ts';
import type { QemuAddon } from './qemu.ts';
import type { RdmaAddon } from './rdma.ts';
import type { RelayAddon } from './relay.ts';
import type { SocketAddon } from './sockets.ts';
import type { StorageCallAddon } from './storage-calls.ts';

type Addon = MemoryAddon &
  EngineAddon &
  DataPlaneCoreAddon &
  CodecAddon &
  CacheAddon &
  AesGcmAddon &
  ProcessAddon &
  QemuAddon &
  RdmaAddon &
  RelayAddon &
  SocketAddon &
  StorageCallAddon &
  DigestAddon &
  DiskAddon;

// Relative to dist/src/native/addon.js.
const ADDON_PATH = '../../../native/build/Release/dwcp.node';

export const addon: Addon = loadAddon();

function loadAddon(): Addon {
  try {
    return createRequire(import.meta.url)(ADDON_PATH) as Addon;
  } catch (cause) {
    throw new DwcpError('ERR_DWCP_NATIVE', `the native addon does not load: ${String(cause)}`, {
      hint: 'Build it on this machine: "npm run build" in a checkout, "npm rebuild dwcp" where dwcp is installed.',
      cause,
    });
  }
}

/**
 * Wraps native failures as `ERR_DWCP_NATIVE`. A TypeError is a bug in dwcp and is rethrown
 * unchanged.
 */
export function callNative<T>(work: () => T): T {
  try {
    return work();
  } catch (cause) {
    if (!(cause instanceof Error) || cause instanceof TypeError) throw cause;
    throw wrapNativeError(cause);
  }
}

export type NativeError = Error & { readonly errno?: string };
export type NativeCallback<T> = (error: NativeError | null, value: T) => void;

/**
 * As `callNative`, for native work on another thread. `toDwcpError` may give that work's failure
 * another code.
 */
export async function callNativeAsync<T>(
  startWork: (done: NativeCallback<T>) => void,
  toDwcpError: (cause: NativeError) => DwcpError = wrapNativeError,
): Promise<T> {
  return await new Promise<T>((resolve, reject) =>
    callNative(() =>
      startWork((cause, value) => (cause === null ? resolve(value) : reject(toDwcpError(cause)))),
    ),
  );
}

function wrapNativeError(cause: NativeError): DwcpError {
  const { message, errno } = cause;
  return new DwcpError('ERR_DWCP_NATIVE', message, {
    cause,
    ...(typeof errno === 'string' ? { errno } : {}),
  });
}
