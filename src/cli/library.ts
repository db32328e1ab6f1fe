/** Loads the dwcp library lazily, so that only commands that start a node load the native addon. */
export type Library = typeof import('../index.ts');

export function loadLibrary(): Promise<Library> {
  return import('../index.ts');
}
