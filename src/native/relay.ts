/** A relay's transcoders and their cache. See `native/relay/`. */
import type { Transcoder } from '../ports/local-sockets.ts';
import { addon, coded } from './addon.ts';

export interface NativePageCache {
  /** Transcoders that use the cache keep it open until they close. */
  close(): void;
}

export interface RelayAddon {
  readonly PageCache: new (directory: string, bytesMax: number) => NativePageCache;
  readonly Transcoder: new (
    programFd: number,
    cache: NativePageCache | null,
    onBroken: (reason: string) => void,
  ) => Transcoder;
}

/** Throws `ERR_DWCP_NATIVE` with an errno. */
export function openPageCache(directory: string, bytesMax: number): NativePageCache {
  return coded(() => new addon.PageCache(directory, bytesMax));
}

/** Duplicates `programFd` and starts a thread. Throws `ERR_DWCP_NATIVE` when the host has none of either left. */
export function startTranscoder(
  programFd: number,
  cache: NativePageCache | null,
  onBroken: (reason: string) => void,
): Transcoder {
  return coded(() => new addon.Transcoder(programFd, cache, onBroken));
}
