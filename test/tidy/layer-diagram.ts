/** Holds the layer diagram of docs/ARCHITECTURE.md against the imports. */
import { layerImports } from './layers.ts';
import type { SourceFile } from './source-file.ts';

/** The names in the first column of each box, from the bottom up. */
export function rowsInDiagram(diagram: string): string[][] {
  const names = (box: string): string[] =>
    [...box.matchAll(/^\|([^|]*)\|/gm)].flatMap(
      ([, cell]) => cell?.match(/[\w-]+(?=\/|\.ts)/g) ?? [],
    );
  return diagram
    .split(/^\+[-+]+$/m)
    .map((box) => names(box).sort())
    .filter((row) => row.length > 0)
    .reverse();
}

/**
 * The layers from the bottom up, each in the row just above the highest layer that it imports. A
 * layer in a cycle, or above one, has no row.
 */
export function rowsByImports(files: readonly SourceFile[]): string[][] {
  const left = layerImports(files);
  const rows: string[][] = [];
  for (;;) {
    const row = [...left]
      .filter(([, targets]) => [...targets].every((target) => !left.has(target)))
      .map(([layer]) => layer);
    if (row.length === 0) return rows;
    for (const layer of row) left.delete(layer);
    rows.push(row.map((layer) => layer.replace(/^src\//, '')).sort());
  }
}
