// Joins the compiled modules of the `dwcp` command into a few files in dist/bundle. Node takes
// longer to find and open a thousand modules than to run them. src/cli/bundle-loader.ts runs the files.
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build, transform } from 'esbuild';

const root = dirname(dirname(fileURLToPath(import.meta.url)));
const outdir = join(root, 'dist/bundle');
const { dependencies } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));

/** What every command waits for. Other packages stay outside, and can be updated on their own. */
const BUNDLED_PACKAGES = ['@grpc/grpc-js', 'commander', 'yaml', 'zod'];
const EXTERNAL = [
  ...Object.keys(dependencies).filter((name) => !BUNDLED_PACKAGES.includes(name)),
  // grpc-js loads it only for services that dwcp does not offer.
  '@grpc/proto-loader',
];

/** bin/dwcp.js runs `sim`, `bench` and `demo` from the modules, so only their help is bundled. */
function omitDevelopmentCommands({ kind, path, resolveDir }) {
  const isOmitted = /^dist\/(?:bench|sim|src\/cli\/(?:bench|demo))\//.test(
    relative(root, join(resolveDir, path)),
  );
  return kind === 'dynamic-import' && isOmitted ? { external: true } : undefined;
}

/** For `import()` of a CommonJS package, esbuild provides only the default export. Node provides all. */
async function reexportByName({ path }) {
  const names = Object.keys(await import(path)).filter((name) => /^[a-z]\w*$/i.test(name));
  return { contents: `export { ${names.join(', ')} } from '${path}';`, resolveDir: root };
}

function adaptModule({ path }) {
  if (!path.startsWith(join(root, 'dist/'))) return undefined;
  const location = `new URL(${JSON.stringify(relative(outdir, path))}, __bundleUrl).href`;
  const contents = readFileSync(path, 'utf8')
    // Modules find the addon and other files relative to their own location.
    .replaceAll('import.meta.url', () => location)
    // Only in this form does esbuild leave out the parts of zod that dwcp does not use.
    .replace("import { z } from 'zod'", "import * as z from 'zod'");
  return { contents };
}

/** esbuild splits only ES modules, and Node 20 takes compiled code only for scripts. */
async function writeAsScript({ path, text }) {
  const { inputs, bytes } = metafile.outputs[relative(root, path)];
  const ownBytes = Object.entries(inputs)
    .filter(([input]) => input.startsWith('dist/'))
    .reduce((sum, [, { bytesInOutput }]) => sum + bytesInOutput, 0);
  const { code } = await transform(text, {
    // Every byte is read at each start, but dwcp's own lines stay readable for stack traces.
    minify: ownBytes < bytes / 10,
    format: 'cjs',
    // With this ending, a default import of a package means what it means to Node.
    sourcefile: 'chunk.mjs',
    supported: { 'dynamic-import': false },
    banner: '(function (module, require, __bundleUrl) { "use strict";',
    footer: '})',
  });
  writeFileSync(path, code);
}

function licencesOf(inputs) {
  const packages = inputs.flatMap((path) => /.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(path) ?? []);
  return [...new Set(packages)].map((path) => {
    const file = readdirSync(join(root, path)).find((name) => /^licen[cs]e/i.test(name));
    const name = path.split('node_modules/').at(-1);
    return `${name}\n\n${readFileSync(join(root, path, file), 'utf8')}`;
  });
}

const { outputFiles, metafile } = await build({
  absWorkingDir: root,
  entryPoints: ['dist/src/cli/main.js'],
  outdir,
  write: false,
  metafile: true,
  bundle: true,
  // Each command still loads only what it needs.
  splitting: true,
  chunkNames: '[hash]',
  format: 'esm',
  platform: 'node',
  external: EXTERNAL,
  plugins: [
    {
      name: 'dwcp',
      setup({ onLoad, onResolve }) {
        onResolve({ filter: /\b(?:bench|sim|demo)\// }, omitDevelopmentCommands);
        onResolve({ filter: /^[^.]/ }, ({ kind, path }) =>
          kind === 'dynamic-import' && BUNDLED_PACKAGES.includes(path)
            ? { path, namespace: 'named' }
            : undefined,
        );
        onLoad({ filter: /./, namespace: 'named' }, reexportByName);
        onLoad({ filter: /\.js$/ }, adaptModule);
      },
    },
  ],
});
rmSync(outdir, { recursive: true, force: true });
mkdirSync(outdir);
await Promise.all(outputFiles.map(writeAsScript));
writeFileSync(join(outdir, 'LICENSES'), licencesOf(Object.keys(metafile.inputs)).join('\n\n'));
