/**
 * The static files of the web UI, including its three third-party libraries. They are read once and
 * kept gzipped in memory.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { gzipSync } from 'node:zlib';

export interface StaticFile {
  readonly contentType: string;
  readonly gzipped: Buffer;
}

const MIME_TYPES = {
  html: 'text/html',
  js: 'text/javascript',
  css: 'text/css',
  svg: 'image/svg+xml',
} as const;
/** The path is relative to dist/src/agent/web-ui, because the compiler does not copy static files. */
const STATIC_DIRECTORY = fileURLToPath(
  new URL('../../../../src/agent/web-ui/static/', import.meta.url),
);

/** The gzipped files, keyed by URL path. */
export function readStaticFiles(): ReadonlyMap<string, StaticFile> {
  const packageFile = (name: string, file: string): string =>
    join(dirname(createRequire(import.meta.url).resolve(name)), file);
  const files: Readonly<Record<string, string>> = {
    ...Object.fromEntries(
      readdirSync(STATIC_DIRECTORY).map((name) => [`/page/${name}`, join(STATIC_DIRECTORY, name)]),
    ),
    '/page/preact.js': packageFile('preact', 'preact.mjs'),
    '/page/htm.js': packageFile('htm', 'htm.mjs'),
    '/page/uplot.js': packageFile('uplot', 'uPlot.iife.min.js'),
    '/page/uplot.css': packageFile('uplot', 'uPlot.min.css'),
  };
  return new Map(
    Object.entries(files).map(([path, file]) => {
      const type = MIME_TYPES[path.slice(path.lastIndexOf('.') + 1) as keyof typeof MIME_TYPES];
      const gzipped = gzipSync(readFileSync(file), { level: 9 });
      return [path, { contentType: `${type}; charset=utf-8`, gzipped }];
    }),
  );
}
