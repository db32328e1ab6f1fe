/**
 * Bindings for the relay, which carries another program's connection between hosts. They cover the
 * transcoders, which compress and deduplicate that data, and their cache of pages. See
 * `native/relay/`.
 */
import type { Transcoder } from '../ports/local-sockets.ts';
import { callNative, untypedAddon } from './addon.ts';

export interface NativePageCache {
  /** Transcoders that use the cache keep it open until they close. */
  close(): void;
}

export interface RelayAddon {
  readonly PageCache: new (directory: string, bytesMax: number) => NativePageCache;
  readonly Transcoder: new (
    readFd: number,
    writeFd: number,
    cache: NativePageCache | null,
    onBroken: (reason: string) => void,
  ) => Transcoder;
  socketPair(): [number, number];
}

const addon = untypedAddon as RelayAddon;

/** The descriptors of two connected sockets, which the caller closes. Throws `ERR_DWCP_NATIVE` with an errno. */
export function socketPair(): [number, number] {
  return callNative(() => addon.socketPair());
}

/** Opens the relay's page cache in `directory`. Throws `ERR_DWCP_NATIVE` with an errno. */
export function openPageCache(directory: string, bytesMax: number): NativePageCache {
  return callNative(() => new addon.PageCache(directory, bytesMax));
}

/**
 * Starts a thread that encodes a relayed program's output and decodes its input. The descriptors
 * are duplicated. Throws `ERR_DWCP_NATIVE` if the host is out of descriptors or threads.
 */
export function startTranscoder(
  readFd: number,
  writeFd: number,
  cache: NativePageCache | null,
  onBroken: (reason: string) => void,
): Transcoder {
  return callNative(() => new addon.Transcoder(readFd, writeFd, cache, onBroken));
}
