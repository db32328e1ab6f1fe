/**
 * Encodes a VM's CPU features as a bitmap over its host's feature list. A running plan queries
 * every host four times a second, and the names would take 2 KiB per VM.
 */
import type { CpuNeeds } from '../../ports/hypervisor.ts';
import type { QemuCapabilities } from '../../ports/vmm/host.ts';

export interface WireCpu {
  readonly cpuKind: string;
  readonly cpuFeatureBits: Uint8Array;
}

export function cpuToWire(
  cpu: CpuNeeds | undefined,
  hostCpuFeatures: QemuCapabilities['cpuFeatures'],
): Partial<WireCpu> {
  if (cpu === undefined) return {};
  const hostFeatures = hostCpuFeatures[cpu.kind] ?? [];
  const vmFeatures = new Set(cpu.features);
  const bits = new Uint8Array(Math.ceil(hostFeatures.length / 8));
  hostFeatures.forEach((name, at) => {
    if (vmFeatures.has(name)) bits[at >> 3] = (bits[at >> 3] ?? 0) | (1 << (at & 7));
  });
  return { cpuKind: cpu.kind, cpuFeatureBits: bits };
}

/**
 * Decodes a VM's CPU features from a bitmap over its host's feature list. Returns an empty object
 * if the host has no list for that kind of CPU.
 */
export function cpuFromWire(
  { cpuKind: kind, cpuFeatureBits: bits }: WireCpu,
  hostCpuFeatures: QemuCapabilities['cpuFeatures'],
): { readonly cpu?: CpuNeeds } {
  const hostFeatures = Object.hasOwn(hostCpuFeatures, kind) ? hostCpuFeatures[kind] : undefined;
  if (hostFeatures === undefined) return {};
  return {
    cpu: { kind, features: hostFeatures.filter((_, at) => ((bits[at >> 3] ?? 0) >> (at & 7)) & 1) },
  };
}
