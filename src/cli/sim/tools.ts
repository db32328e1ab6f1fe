/**
 * Imports the simulator on demand. It must load before any scenario, because it installs the traps
 * that detect non-deterministic calls.
 */
export type SimTools = typeof import('../../../sim/tools.ts');

/**
 * `moduleUrl` selects another compiled `sim/tools.js`, such as the one in a copy with an injected bug.
 */
export async function loadSimTools(
  moduleUrl: URL = new URL('../../../sim/tools.js', import.meta.url),
): Promise<SimTools> {
  return (await import(moduleUrl.href)) as SimTools;
}
