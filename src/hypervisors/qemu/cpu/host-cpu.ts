/** The CPU features that this host can give a guest, and those that a guest needs, in the terms that placement compares. */
import { execFile } from 'node:child_process';
import type { CpuNeeds } from '../../../ports/hypervisor.ts';
import type { GuestCpu } from '../../../ports/qemu/cpu.ts';
import type { QemuBinary } from '../../../ports/vmm/host.ts';
import { readTextOrEmpty } from '../../process/find.ts';
import { type CpuProperties, enabledFeatures } from './guest-cpu.ts';

const PROBE_TIMEOUT_MS = 30_000;
const ADDRESS_BITS_MIN = 32;

/**
 * The CPU features that a host must offer to run this guest. The physical address width is encoded
 * as a feature, `phys-bits=N`, which every host with at least N bits offers.
 */
export function cpuNeeds(cpu: GuestCpu, accelerator: string): CpuNeeds {
  const physBitsFeatures =
    cpu.hostAddressBits === null ? [] : [physBitsFeature(cpu.hostAddressBits)];
  return {
    kind: featureListKey(accelerator, cpu.model),
    features: [...cpu.features, ...physBitsFeatures],
  };
}

/**
 * Returns the features for each {@link CpuNeeds.kind}, by running QEMU with `-machine none`. The
 * list is empty if the accelerator does not start, and absent if QEMU gave no answer. Never
 * rejects.
 */
export async function hostCpuFeatures(
  qemu: QemuBinary,
): Promise<Record<string, readonly string[]>> {
  const [tcg, kvm] = await Promise.all([
    probeCpuFeatures(qemu, 'tcg', ['max']),
    probeCpuFeatures(qemu, 'kvm', ['max', 'host']),
  ]);
  // If QEMU does not even start under TCG, its failure says nothing about KVM.
  return Object.values(tcg).some((features) => features.length > 0) ? { ...tcg, ...kvm } : {};
}

/**
 * The key under which a host lists the CPU features that it offers: normally the accelerator,
 * because every named model is a subset of `max`. The model `host` has its own key, because a
 * host's `qemu.args` may restrict that model.
 */
function featureListKey(accelerator: string, model: string): string {
  return model === 'host' ? `${accelerator} host` : accelerator;
}

function probeCpuFeatures(
  qemu: QemuBinary,
  accelerator: string,
  models: readonly string[],
): Promise<Record<string, readonly string[]>> {
  const args = [...qemu.args, '-machine', 'none', '-accel', accelerator, '-nodefaults'];
  const options = { env: { ...process.env, ...qemu.env }, timeout: PROBE_TIMEOUT_MS };
  // Pass `migratable: false`, or QEMU omits features that a guest can still be given by name, such
  // as `invtsc`.
  const queries = models.map((name) => ({
    execute: 'query-cpu-model-expansion',
    arguments: { type: 'static', model: { name, props: { migratable: false } } },
    id: name,
  }));
  const commands = [{ execute: 'qmp_capabilities' }, ...queries, { execute: 'quit' }];
  const physBitsFeatures = accelerator === 'kvm' ? hostPhysBitsFeatures() : [];
  return new Promise((resolve) => {
    const probeArgs = [...args, '-display', 'none', '-qmp', 'stdio'];
    const child = execFile(qemu.binary, probeArgs, options, (error, stdout) => {
      const found = models.flatMap((model) => {
        const kind = featureListKey(accelerator, model);
        const properties = parseProbeReply(stdout, model);
        if (properties !== null)
          return [[kind, [...enabledFeatures(properties), ...physBitsFeatures]]];
        return error?.code === 1 ? [[kind, []]] : [];
      });
      resolve(Object.fromEntries(found));
    });
    child.stdin?.on('error', () => {}).write(commands.map((each) => JSON.stringify(each)).join(''));
  });
}

function parseProbeReply(stdout: string, id: string): CpuProperties | null {
  for (const line of stdout.split('\n')) {
    try {
      const answer = JSON.parse(line);
      if (answer.id === id) return answer.return.model.props ?? null;
    } catch {
      // The line is an error reply or was truncated.
    }
  }
  return null;
}

function hostPhysBitsFeatures(): readonly string[] {
  const bits = Number(/(\d+) bits physical/.exec(readTextOrEmpty('/proc/cpuinfo'))?.[1] ?? 0);
  const length = Math.max(0, bits - ADDRESS_BITS_MIN + 1);
  return Array.from({ length }, (_, index) => physBitsFeature(ADDRESS_BITS_MIN + index));
}

function physBitsFeature(bits: number): string {
  return `phys-bits=${bits}`;
}
