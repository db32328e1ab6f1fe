// Loading dwcp and warming up its code takes longer than most quick tests do. So the files of each
// directory of test/ run in one process, one after the other.
import { readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

/** Code that changes or measures its process would affect the other files, or be affected by them. */
const NEEDS_OWN_PROCESS = [
  /\bprocess\.(?:argv|chdir|emit|exit\w*|listenerCount|on|once|set[eg]*[ug]id|stdin|umask)\b/,
  /\bprocess\.\S+ (?:\?\?)?= |(?:delete |assign\()process\.env|mock\.\w+\(process\b|^mock\./m,
  /\b(?:cpuUsage|getActiveResourcesInfo|memoryUsage|resourceUsage)\b|\/proc\/self\b|expose.gc/,
];
/** A helper is loaded once, so its hooks would serve only the first file. */
const HAS_HOOKS = /^(?:before|after)(?:Each)?\(/m;
const RELATIVE_IMPORT = /^(?:import|export|\}) [^'"\n]*['"](\.[^'"]+)['"];$/gm;
const RUNNER = new URL('test-in-turn.mjs', import.meta.url);

/** Returns the programs that run `files`. A program for several files is written to `outDirectory`. */
export function groupByProcess(root, files, outDirectory) {
  const groups = files.map((file) => groupOf(root, file));
  const programs = [...new Set(groups.filter(Boolean))].map((group) => {
    const program = join(outDirectory, `${group}.test.mjs`);
    const members = JSON.stringify(files.filter((_, index) => groups[index] === group));
    writeFileSync(
      program,
      `import { runInTurn } from '${RUNNER}';\nawait runInTurn(${members});\n`,
    );
    return program;
  });
  return [...programs, ...files.filter((_, index) => groups[index] === null)];
}

/** Judges the file together with the tests' helpers that it imports. Null if it must run alone. */
function groupOf(root, file) {
  const paths = new Set([file]);
  for (const path of paths) {
    if (!path.startsWith('dist/test/')) continue;
    const code = readFileSync(join(root, path), 'utf8');
    if (NEEDS_OWN_PROCESS.some((pattern) => pattern.test(code))) return null;
    if (path !== file && HAS_HOOKS.test(code)) return null;
    for (const [, name] of code.matchAll(RELATIVE_IMPORT)) paths.add(join(dirname(path), name));
  }
  // Loading the simulator wraps Node's own functions, and tests of real hosts should not get those.
  const isSimulated = [...paths].some((path) => path.startsWith('dist/sim/'));
  return `${file.split('/')[2]}-${isSimulated ? 'simulated' : 'real'}`;
}
