/**
 * Tells QEMU and swtpm from other processes. A process's name alone does not: it is that of the link
 * by which it was started, and QEMU takes any name from `-name process=`.
 */

import { basename } from 'node:path';

/** The names that distributions give the binary, and libvirt's `qemu:NAME` for its process. */
const QEMU_NAME_PATTERN = /^(?:qemu-(?:system|kvm)|qemu:|qemu$|kvm$)/;

/** Pass every name that is known: the target of `/proc/PID/exe` is hidden from other users. */
export function isQemuProgram(...namesOrPaths: readonly string[]): boolean {
  return namesOrPaths.some((each) => QEMU_NAME_PATTERN.test(programNameOf(each)));
}

export function isSwtpmProgram(...namesOrPaths: readonly string[]): boolean {
  return namesOrPaths.some((each) => programNameOf(each).startsWith('swtpm'));
}

/** The kernel marks a binary that an upgrade has replaced. */
function programNameOf(path: string): string {
  return basename(path.replace(/ \(deleted\)$/, ''));
}
