/** Follows imports from file to file: to find cycles, and what a program loads at its start. */
import { dirname } from 'node:path';
import type { SourceFile } from './source-file.ts';

/** Cycles between files, each reported once, at its first file. Imports of types count too. */
export function importCycles(files: readonly SourceFile[]): string[] {
  return cyclesBelow('', files, (path) => path);
}

/** Cycles between the directories below `root`, or between the groups of files that `groupOf` makes. */
export function cyclesBelow(
  root: string,
  files: readonly SourceFile[],
  groupOf: (path: string) => string = dirname,
): string[] {
  const isBelow = (path: string): boolean => root === '' || path.startsWith(`${root}/`);
  const graph = new Map<string, Set<string>>();
  for (const { path, imports } of files.filter(({ path }) => isBelow(path))) {
    const from = groupOf(path);
    for (const { target } of imports) {
      if (target === null || !isBelow(target) || groupOf(target) === from) continue;
      graph.set(from, (graph.get(from) ?? new Set<string>()).add(groupOf(target)));
    }
  }
  return cyclesIn(graph);
}

export function cyclesIn(graph: ReadonlyMap<string, Iterable<string>>): string[] {
  const done = new Set<string>();
  const problems: string[] = [];
  const visit = (path: string, trail: readonly string[]): void => {
    const start = trail.indexOf(path);
    if (start >= 0) {
      problems.push(`import cycle: ${[...trail.slice(start), path].join(' -> ')}`);
      return;
    }
    if (done.has(path)) return;
    for (const next of graph.get(path) ?? []) visit(next, [...trail, path]);
    done.add(path);
  };
  for (const path of graph.keys()) visit(path, []);
  return problems;
}

/**
 * The external packages loaded before the first line of `entry` runs, each with the file that
 * imports it.
 */
export function packagesAtStart(files: readonly SourceFile[], entry: string): string[] {
  const byPath = new Map(files.map((file) => [file.path, file]));
  const reached = new Set([entry]);
  const packages = new Map<string, string>();
  for (const path of reached) {
    for (const { specifier, target, typeOnly, deferred } of byPath.get(path)?.imports ?? []) {
      if (typeOnly || deferred) continue;
      if (target !== null) reached.add(target);
      else if (!specifier.startsWith('node:')) packages.set(specifier, path);
    }
  }
  return [...packages].map(([specifier, path]) => `${specifier} in ${path}`);
}
