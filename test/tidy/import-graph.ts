/** Follows imports from file to file: to find cycles, and what a program loads at its start. */
import { dirname } from 'node:path';
import type { SourceFile } from './source-file.ts';

/** Cycles among imports that remain at run time, each reported once, at its first file. */
export function importCycles(files: readonly SourceFile[]): string[] {
  const graph = new Map(
    files.map((file) => [
      file.path,
      file.imports.flatMap(({ target, typeOnly }) =>
        target !== null && !typeOnly ? [target] : [],
      ),
    ]),
  );
  return cyclesIn(graph);
}

/**
 * Cycles between the files below `root` and between their folders, or between the groups of files
 * that `groupings` make. Imports of types count too.
 */
export function cyclesBelow(
  root: string,
  files: readonly SourceFile[],
  groupings: readonly ((path: string) => string)[] = [(path) => path, dirname],
): string[] {
  const edges = files
    .flatMap(({ path, imports }) => imports.map(({ target }) => [path, target ?? ''] as const))
    .filter((edge) => edge.every((path) => path.startsWith(`${root}/`)));
  return groupings.flatMap((nodeOf) => {
    const graph = new Map<string, Set<string>>();
    for (const [from, to] of edges.map((edge) => edge.map(nodeOf) as [string, string])) {
      if (from !== to) graph.set(from, (graph.get(from) ?? new Set<string>()).add(to));
    }
    return cyclesIn(graph);
  });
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
