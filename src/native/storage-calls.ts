/** File operations on threads that nobody joins. See `native/disk/file_operations.h`. */
import { callNative, untypedAddon } from './addon.ts';

export interface NativeStorageCall {
  /** The path, without links, that the thread touched last. */
  place(): string;
  hasEnded(): boolean;
  /** Takes one listener, which does not keep the process alive. */
  onEnd(listener: () => void): void;
  /** The answer or an errno. Call it once, after the end. */
  takeResult(): Buffer<ArrayBuffer> | number;
}

type StorageCallArguments = readonly [
  operation: string,
  path: string,
  text: Buffer,
  numbers: readonly number[],
  avoidedPlaces: readonly string[],
];

export interface StorageCallAddon {
  readonly StorageCall: new (...request: StorageCallArguments) => NativeStorageCall;
}

const addon = untypedAddon as StorageCallAddon;

export function startStorageCall(...request: StorageCallArguments): NativeStorageCall {
  return callNative(() => new addon.StorageCall(...request));
}
