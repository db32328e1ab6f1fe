/** Decides which of the QEMUs left by previous agent processes are killed. */
import type { RunDirectory } from '../../../ports/qemu/launch.ts';

/**
 * Whether a QEMU found at agent start should be killed. It is spared if its QMP socket is in
 * `knownSocketPaths`, the VMs that the agent has a record of. It is also spared if it was ever a managed VM
 * (`isProtected`), and is then left to its operator.
 */
export function isOrphan(
  { socketPath, isProtected }: Omit<RunDirectory, 'destroy'>,
  knownSocketPaths: ReadonlySet<string>,
): boolean {
  if (socketPath !== null && knownSocketPaths.has(socketPath)) return false;
  return !isProtected;
}
