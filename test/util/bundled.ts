/**
 * Joins a program of the tests into one file. An agent that a test kills again and again otherwise
 * spends most of each start on finding and opening a thousand modules.
 */
import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { build, type OnLoadArgs, stop } from 'esbuild';

/** These load files of their own at run time, or are not needed by an agent. */
const EXTERNAL = ['@grpc/proto-loader', '@peculiar/x509', 'highs', 'lz4-napi', 'pino'];
const REQUIRE = `import { createRequire as requireFor } from 'node:module';
const require = requireFor(import.meta.url);`;

/** Returns the path of the bundle, which lies beside `program`. */
export async function bundled(program: URL): Promise<string> {
  const { outputFiles } = await build({
    entryPoints: [fileURLToPath(program)],
    write: false,
    bundle: true,
    format: 'esm',
    platform: 'node',
    external: EXTERNAL,
    banner: { js: REQUIRE },
    plugins: [{ name: 'locations', setup: ({ onLoad }) => onLoad({ filter: /\.js$/ }, located) }],
  }).finally(stop);
  const path = fileURLToPath(program).replace(/\.js$/, '.bundle.js');
  // Another test may be starting the same program.
  const unfinished = `${path}.${process.pid}`;
  writeFileSync(unfinished, outputFiles[0]?.contents ?? '');
  renameSync(unfinished, path);
  return path;
}

/** Modules find the addon and other files relative to their own location. */
function located({ path }: OnLoadArgs): { contents: string } {
  const location = JSON.stringify(pathToFileURL(path));
  return { contents: readFileSync(path, 'utf8').replaceAll('import.meta.url', () => location) };
}
