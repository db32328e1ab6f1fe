/** Guards that look at a QEMU's open files must not pass because the agent may not see them. */
import { readlink } from 'node:fs/promises';
import { DwcpError } from '../../../util/errors.ts';

export async function refuseHiddenOpenFiles(vm: string, pid: number): Promise<void> {
  // The kernel guards this link as it does those in `fd`.
  const errno = await readlink(`/proc/${pid}/cwd`).then(
    () => null,
    ({ code }: NodeJS.ErrnoException) => code,
  );
  if (errno !== 'EACCES' && errno !== 'EPERM') return;
  const what = `cannot tell which images "${vm}" has open: the agent may not read /proc/${pid}/fd`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: "Run the agent as QEMU's user, or as root with CAP_SYS_PTRACE.",
  });
}
