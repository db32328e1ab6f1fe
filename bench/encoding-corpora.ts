/** The inputs for codecs, by name. Each corpus consists of whole pages. */
import { readFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';
import { randomOf, realFiles } from './headline/key-value/guest-content.ts';

export interface Corpus {
  readonly name: string;
  readonly pages: Uint8Array;
}

const SEED = 7;
const TEXTS = /\.(?:h|txt|md|json|xml|pl|py|html|po|c|cmake|m4)$/;
const PROGRAMS = /\/bin\/|\.so(?:\.|$)|\.a$/;
const COMPRESSED = /\.(?:gz|png|jpe?g|xz|zst|webp|woff2?|ogg|zip|bz2)$/;

export function corpora(bytes: number): readonly Corpus[] {
  const random = randomOf(SEED);
  const noise = Buffer.alloc(bytes);
  for (let at = 0; at < bytes; at += 4) noise.writeUInt32LE(random(), at);
  const files = realFiles(SEED);
  return [
    // Write the buffer once. Untouched pages all map the kernel's zero page, which would always be
    // in the CPU cache.
    { name: 'zeros', pages: Buffer.alloc(bytes, 1).fill(0) },
    { name: 'random', pages: noise },
    {
      name: 'text',
      pages: fillFromFiles(
        bytes,
        files.filter((path) => TEXTS.test(path)),
        readFileSync,
      ),
    },
    { name: 'binaries', pages: fillFromFiles(bytes, programs(files), readFileSync) },
    { name: 'compressed media', pages: compressed(bytes, files) },
  ];
}

function programs(files: readonly string[]): readonly string[] {
  return files.filter((path) => PROGRAMS.test(path) && !COMPRESSED.test(path));
}

/** Images and archives from this machine, followed by its gzipped programs if there are too few. */
function compressed(bytes: number, files: readonly string[]): Uint8Array {
  const real = files.filter((path) => COMPRESSED.test(path));
  return fillFromFiles(bytes, [...real, ...programs(files)], (path) =>
    COMPRESSED.test(path) ? readFileSync(path) : gzipSync(readFileSync(path), { level: 6 }),
  );
}

/** Concatenates the files, and starts over if they do not fill `bytes`. */
function fillFromFiles(
  bytes: number,
  paths: readonly string[],
  read: (path: string) => Buffer,
): Uint8Array {
  const buffer = Buffer.alloc(bytes);
  for (let at = 0, index = 0; at < bytes; index += 1) {
    at += read(paths[index % paths.length] ?? '').copy(buffer, at);
  }
  return buffer;
}

/** Every `nth` MiB of an image, for codecs that are slow. */
export function sampleImage(image: Uint8Array, nth: number): Uint8Array {
  const step = 2 ** 20;
  const parts: Uint8Array[] = [];
  for (let at = 0; at < image.length; at += nth * step) parts.push(image.subarray(at, at + step));
  return Buffer.concat(parts);
}
