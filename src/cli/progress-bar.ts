import { createRequire } from 'node:module';
import type { Options, SingleBar } from 'cli-progress';

/** A bar on stderr. Its library loads only now, because most commands show none. */
export function createProgressBar(options: Options = {}): SingleBar {
  const library: typeof import('cli-progress') = createRequire(import.meta.url)('cli-progress');
  const style = { stream: process.stderr, hideCursor: true, barsize: 24 };
  return new library.SingleBar({ ...style, ...options }, library.Presets.shades_classic);
}
