// Loading the simulator and warming up its code takes longer than most of its quick tests do. So the
// files of a directory that needs no real host run in one process.
import { readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { pathToFileURL } from 'node:url';

const SHARES_A_PROCESS = /^dist\/test\/(?:protocols|sim|embedding\/simulated)\//;
/** A file that may change its process, or has set-up at its top level, would affect the others. */
const NEEDS_OWN_PROCESS = /\bprocess\.|\(process,|^(?:const .*= )?await|^(?:before|after|mock)/m;

/** Returns the programs that run `files`. A program for several files is written to `outDirectory`. */
export function groupByProcess(root, files, outDirectory) {
  const grouped = files
    .filter((file) => SHARES_A_PROCESS.test(file))
    .filter((file) => !NEEDS_OWN_PROCESS.test(readFileSync(join(root, file), 'utf8')));
  const programs = [...new Set(grouped.map(dirname))].map((directory) => {
    const program = join(outDirectory, `${directory.replaceAll('/', '-')}.test.mjs`);
    const imports = grouped
      .filter((file) => dirname(file) === directory)
      .map((file) => `import ${JSON.stringify(pathToFileURL(join(root, file)))};\n`);
    writeFileSync(program, imports.join(''));
    return program;
  });
  return [...programs, ...files.filter((file) => !grouped.includes(file))];
}
