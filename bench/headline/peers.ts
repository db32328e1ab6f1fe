/** The tunings of QEMU's own migration that the headline tries. Each list has its likely winner first. */
import { multifd, multifdZstd, ONE_STREAM, type QemuTuning } from '../migration/qemu-alone.ts';

export interface NamedTuning extends QemuTuning {
  readonly name: string;
}

export const DEFAULT: NamedTuning = { name: 'QEMU, one stream', ...ONE_STREAM };

/** It switches over at once, which sends every page only once. */
export const POSTCOPY: NamedTuning = {
  name: 'QEMU post-copy, until all memory has arrived',
  capabilities: ['postcopy-ram', 'postcopy-preempt'],
};

export function plainMultifd(channels: number): NamedTuning {
  return { name: `QEMU multifd, ${channels} channels`, ...multifd(channels) };
}

export function zstd(channels: number, level: number): NamedTuning {
  const name = `QEMU multifd-zstd, ${channels} channels, level ${level}`;
  return { name, ...multifdZstd(channels, level) };
}

/** With a cache for all of the VM's memory. */
export function xbzrle(memoryBytes: number): NamedTuning {
  const parameters = { 'xbzrle-cache-size': memoryBytes };
  return { name: 'QEMU XBZRLE', capabilities: ['xbzrle'], parameters };
}

/** Auto-converge that begins as early as it can, and at `percent` instead of 20. */
export function throttled(tuning: NamedTuning, percent: number): NamedTuning {
  const throttle = { 'throttle-trigger-threshold': 1, 'cpu-throttle-initial': percent };
  return {
    ...tuning,
    name: `${tuning.name}, auto-converge from ${percent} %`,
    capabilities: [...tuning.capabilities, 'auto-converge'],
    parameters: { ...tuning.parameters, ...throttle },
  };
}

/** Tells QEMU by how much its encoding shrinks the last pages, so that it uses all its downtime. */
export function shrinking(switchoverGain: number, tuning: NamedTuning): NamedTuning {
  return { ...tuning, switchoverGain };
}
