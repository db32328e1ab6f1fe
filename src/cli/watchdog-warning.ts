/** The warning of `vm protect` and `vm list` about hosts whose watchdog does not cover every failure. */
import type { VmSurvival } from '../ports/vms.ts';

interface PlacedVm {
  readonly host?: string | null | undefined;
  readonly survival?: VmSurvival | null | undefined;
}

export function weakWatchdogWarnings(vms: readonly PlacedVm[]): readonly string[] {
  const hosts = vms.flatMap(({ host, survival }) =>
    survival?.watchdog === 'software' ? (host ?? []) : [],
  );
  if (hosts.length === 0) return [];
  return [
    `warning: the watchdog of ${[...new Set(hosts)].sort().join(', ')} is softdog or emulated, and so covers no paused host, nor surely a hung kernel. See "dwcp doctor" there`,
  ];
}
