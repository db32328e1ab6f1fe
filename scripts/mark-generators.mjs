// Lets the simulator find a generator that was made and never run, since a forgotten `yield*`
// compiles. JavaScript has no hook for that, but it evaluates a generator's parameters at the call,
// and its body only at the first `next`. So each generator in dist/src gets a mark in both places,
// which calls sim/world/unrun-steps.ts. Outside a simulation, a mark reads one undefined global.
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const root = dirname(dirname(fileURLToPath(import.meta.url)));

/** tsc prints a generator's head on one line. A marked head no longer ends with the brace. */
const HEAD = /^(.*\bfunction\* ?| *(?:static )?\*(?=[#\w]))([#\w]*)\((.*)\) \{$/gm;
const REST_PARAMETER = /(?:^|, )\.\.\.(\w+)$/;

function markHead(file, head, keywords, name, parameters) {
  if (/\basync\b/.test(keywords)) return head;
  const label = JSON.stringify(`${name || 'a generator'} in ${file}`);
  const made = `$begun = globalThis.dwcpGeneratorWatcher?.made(${label})`;
  const rest = REST_PARAMETER.exec(parameters)?.[1];
  const named = parameters.replace(REST_PARAMETER, '');
  // As a pattern of the rest parameter, the mark cannot be overridden by a surplus argument.
  const mark = rest === undefined ? `...{ ${made} }` : `...{ ${made}, ...$rest }`;
  const restored = rest === undefined ? '' : ` let ${rest} = Object.values($rest);`;
  return `${keywords}${name}(${named === '' ? mark : `${named}, ${mark}`}) { $begun?.();${restored}`;
}

for (const path of readdirSync(join(root, 'dist/src'), { recursive: true })) {
  if (!path.endsWith('.js')) continue;
  const compiled = join(root, 'dist/src', path);
  const source = join('src', path.replace(/\.js$/, '.ts'));
  const text = readFileSync(compiled, 'utf8');
  const marked = text.replace(HEAD, (...match) => markHead(source, ...match));
  if (marked !== text) writeFileSync(compiled, marked);
}
