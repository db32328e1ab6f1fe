/**
 * Imports the simulator on demand. It must load before any scenario, because it installs the traps
 * that detect non-deterministic calls.
 */
export type Tools = typeof import('../../../sim/tools.ts');

/**
 * `from` selects another compiled `sim/tools.js`, such as the one in a copy with an injected bug.
 */
export async function loadTools(
  from: URL = new URL('../../../sim/tools.js', import.meta.url),
): Promise<Tools> {
  return (await import(from.href)) as Tools;
}
