/** The ways in which the headline runs `virsh migrate`. */

export type Congestion = 'cubic' | 'bbr';

export interface Tuning {
  readonly name: string;
  readonly flags: readonly string[];
  readonly congestion: Congestion;
  /** Migration parameters of the source QEMU for which virsh has no flag. */
  readonly parameters?: Readonly<Record<string, number>>;
  /** QEMU is told that the link is this many times faster, for its estimate of the downtime. */
  readonly switchoverGain?: number;
}

/** Debian's TCP uses cubic, whatever this machine's does. */
export const DEFAULT: Tuning = { name: 'default', flags: [], congestion: 'cubic' };

/** It switches over as early as virsh can, and so sends almost every page only once. */
export const POSTCOPY: Tuning = {
  name: 'post-copy',
  flags: ['--postcopy', '--timeout', '1', '--timeout-postcopy'],
  congestion: 'bbr',
};

export function multifd(channels: number): Tuning {
  const flags = ['--parallel', '--parallel-connections', `${channels}`];
  return { name: `multifd, ${channels} channels`, flags, congestion: 'cubic' };
}

export function zstd(channels: number, level: number): Tuning {
  const compression = ['--compressed', '--comp-methods', 'zstd', '--comp-zstd-level', `${level}`];
  return {
    name: `multifd-zstd, ${channels} channels, level ${level}`,
    flags: [...multifd(channels).flags, ...compression],
    congestion: 'cubic',
    switchoverGain: 1,
  };
}

/** With a cache for all of the VM's memory. */
export function xbzrle(memoryBytes: number): Tuning {
  const flags = ['--compressed', '--comp-methods', 'xbzrle', '--comp-xbzrle-cache'];
  return { name: 'XBZRLE', flags: [...flags, `${memoryBytes}`], congestion: 'cubic' };
}

/** Auto-converge that begins as early as it can, and at 99 % instead of 20. */
export function throttled(tuning: Tuning): Tuning {
  return {
    ...tuning,
    name: `${tuning.name}, auto-converge from 99 %`,
    flags: [...tuning.flags, '--auto-converge', '--auto-converge-initial', '99'],
    parameters: { 'throttle-trigger-threshold': 1 },
  };
}

/** Tells QEMU by how much its encoding shrinks the last pages, so that it uses all its downtime. */
export function shrinking(switchoverGain: number, tuning: Tuning): Tuning {
  return { ...tuning, switchoverGain };
}

export function withBbr(tuning: Tuning): Tuning {
  return { ...tuning, name: `${tuning.name}, BBR`, congestion: 'bbr' };
}

export function withTls(tuning: Tuning): Tuning {
  return { ...tuning, name: `${tuning.name}, TLS`, flags: [...tuning.flags, '--tls'] };
}
