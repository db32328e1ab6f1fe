/** Decides which of the QEMUs left by previous agent processes are killed. */
import type { RunDirectory } from '../../../ports/qemu/launch.ts';

/**
 * `keep` holds the QMP sockets of the VMs that the agent has a record of. A protected VM without a
 * record is left to its operator.
 */
export function isOrphan(
  { socketPath, isProtected }: Omit<RunDirectory, 'destroy'>,
  keep: ReadonlySet<string>,
): boolean {
  if (socketPath !== null && keep.has(socketPath)) return false;
  return !isProtected;
}
