/**
 * Runs the files of dist/bundle with the code that V8 compiled for them at build time. Compiling
 * would otherwise be most of a short command's work. V8 ignores code from another of its versions,
 * or compiled under other flags, so a command then only starts more slowly.
 */
import { createRequire } from 'node:module';
import { fileURLToPath } from 'node:url';
import { Script } from 'node:vm';

const BUNDLE_URL = new URL('../../bundle/', import.meta.url);
const BUNDLE = fileURLToPath(BUNDLE_URL);
const requireOutside = createRequire(BUNDLE_URL);
// An import of node:fs would load its promises and streams too.
const fs: typeof import('node:fs') = requireOutside('node:fs');

export const CODE_CACHE: string = `${BUNDLE}cache/${process.version}-${process.arch}/`;

interface BundleFile {
  readonly script: Script;
  exports: unknown;
}

/** By file name, for the script that writes the code cache. */
export const loadedFiles = new Map<string, BundleFile>();

export function loadBundle(): typeof import('./main.ts') {
  return requireFromBundle('./main.js') as typeof import('./main.ts');
}

function requireFromBundle(name: string): unknown {
  if (!name.startsWith('./')) return requireOutside(name);
  return (loadedFiles.get(name) ?? runFile(name)).exports;
}

function runFile(name: string): BundleFile {
  const cache = CODE_CACHE + name;
  const script = new Script(fs.readFileSync(BUNDLE + name, 'utf8'), {
    // The cache keeps this name, so it must not be a path on the machine that built it.
    filename: `dwcp:bundle${name.slice(1)}`,
    cachedData: fs.existsSync(cache) ? fs.readFileSync(cache) : undefined,
  });
  const file = { script, exports: {} };
  script.runInThisContext()(file, requireFromBundle, BUNDLE_URL);
  loadedFiles.set(name, file);
  return file;
}
