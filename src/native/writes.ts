/** Bindings for watching what a running guest writes. */
import type { PageSet, Region, RegionWriteWatch, WriteSample } from '../ports/memory.ts';
import { completeFromPromise } from '../util/promised.ts';
import { callNative, callNativeAsync, type NativeCallback, untypedAddon } from './addon.ts';

export interface WritesAddon {
  readonly WriteWatch: new (
    region: Region,
  ) => {
    sample(done: NativeCallback<WriteSample>): void;
    removeHotPages(pages: PageSet, into: PageSet, done: NativeCallback<void>): void;
    close(): void;
  };
}

const addon = untypedAddon as WritesAddon;

export function watchWrites(region: Region): RegionWriteWatch {
  const watch = callNative(() => new addon.WriteWatch(region));
  return {
    sample: (done) =>
      completeFromPromise(() => callNativeAsync<WriteSample>((end) => watch.sample(end)), done),
    removeHotPages: (pages, into, done) =>
      completeFromPromise(
        () => callNativeAsync<void>((end) => watch.removeHotPages(pages, into, end)),
        done,
      ),
    close: () => watch.close(),
  };
}
