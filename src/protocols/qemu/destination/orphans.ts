/** Which of the QEMUs that earlier agents left are killed. */
import type { RunDirectory } from '../../../ports/qemu/launch.ts';

/** `keep` holds the sockets of the VMs that the agent has a record of. Any other VM belongs to its operator. */
export function isOrphan(
  { socketPath, isProtected }: Omit<RunDirectory, 'destroy'>,
  keep: ReadonlySet<string>,
): boolean {
  if (socketPath !== null && keep.has(socketPath)) return false;
  return !isProtected;
}
