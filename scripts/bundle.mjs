// Joins the compiled modules of the `dwcp` command into a few files in dist/bundle. Node takes
// longer to find and open a thousand modules than to run them. Dependencies stay outside, so that
// they can be updated on their own.
import { readFileSync, rmSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

const root = dirname(dirname(fileURLToPath(import.meta.url)));
const outdir = join(root, 'dist/bundle');

/** Modules find the addon and other files relative to their own location. */
function keepLocation({ path }) {
  const location = `new URL(${JSON.stringify(relative(outdir, path))}, import.meta.url).href`;
  return { contents: readFileSync(path, 'utf8').replaceAll('import.meta.url', () => location) };
}

rmSync(outdir, { recursive: true, force: true });
await build({
  absWorkingDir: root,
  entryPoints: ['dist/src/cli/main.js'],
  outdir,
  bundle: true,
  // Each command still loads only what it needs.
  splitting: true,
  chunkNames: '[hash]',
  format: 'esm',
  platform: 'node',
  packages: 'external',
  // Only the commands that bin/dwcp.js runs from the modules need these directories.
  external: ['#wire', './dist/bench/*', './dist/sim/*', './dist/src/lab/*'],
  plugins: [
    { name: 'locations', setup: ({ onLoad }) => onLoad({ filter: /\.js$/ }, keepLocation) },
  ],
});
