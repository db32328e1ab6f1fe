/**
 * The only module that loads the addon. Native code throws a message and an errno, which are turned
 * into a `DwcpError` here.
 */
import { createRequire } from 'node:module';
import { DwcpError } from '../util/errors.ts';

// Relative to dist/src/native/addon.js.
const ADDON_PATH = '../../../native/build/Release/dwcp.node';

/** Each module of this directory declares the part that it uses. */
export const untypedAddon: unknown = loadAddon();

function loadAddon(): unknown {
  try {
    return createRequire(import.meta.url)(ADDON_PATH);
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
