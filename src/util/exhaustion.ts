/** Recognizes a failure that a limit of the system caused, in the words of Node, the addon or QEMU. */

const HINTS_BY_SYMPTOM: readonly (readonly [RegExp, string])[] = [
  [
    /\bENFILE\b|Too many open files in system/,
    'The host has reached its limit of open files. Raise the sysctl fs.file-max.',
  ],
  [
    /\bEMFILE\b|Too many open files|is out of file descriptors/,
    'The process has reached its limit of open files. Raise it: LimitNOFILE in its systemd unit, or "ulimit -n".',
  ],
  [
    // EAGAIN alone also comes from locks and sockets.
    /\b(?:spawn \S+ |thread \()EAGAIN|(?:thread\w*: |QEMU failed \()Resource temporarily unavailable/,
    'The process has reached its limit of processes and threads. Raise it: TasksMax in its systemd unit, pids.max of its cgroup, or "ulimit -u".',
  ],
  [
    /\bspawn \S+ ENOMEM/,
    "The host is out of memory, or the process has reached its unit's MemoryMax.",
  ],
];

/** The remedy, or null if the text names no such limit. */
export function exhaustionHint(failure: string): string | null {
  return HINTS_BY_SYMPTOM.find(([symptom]) => symptom.test(failure))?.[1] ?? null;
}
