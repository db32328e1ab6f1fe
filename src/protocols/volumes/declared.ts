/** A declared directory covers everything below it, so also the overlays of later snapshots. */
export function isDeclaredShared(file: string, sharedDisks: readonly string[]): boolean {
  return sharedDisks.some((shared) => `${file}/`.startsWith(shared.replace(/\/*$/, '/')));
}
