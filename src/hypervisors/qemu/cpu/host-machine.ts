/**
 * Finds the machine types and CPUs that this host supports, so that placement can check them before
 * a migration.
 */
import { execFile } from 'node:child_process';
import { cpus } from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';
import type { QemuBinary, QemuCapabilities, QemuCapabilityProbe } from '../../../ports/vmm/host.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { hostCpuFeatures } from './host-cpu.ts';

const QEMU_HELP_TIMEOUT_MS = 30_000;
/**
 * How long a caller waits for QEMU to list its machine types and CPU features. It must be shorter
 * than the four seconds that the host making a placement plan waits for this host's answer.
 */
const QEMU_PROBE_CALLER_TIMEOUT_MS = 3_000;

/**
 * This host's architecture and CPU models, under the keys that a VM's `GuestDescription.machine`
 * uses.
 */
export function hostArchitectureAndCpus(): QemuCapabilities['machine'] {
  const cpuModels = [...new Set(cpus().map(({ model }) => model.trim()))];
  return { architecture: [process.arch], processor: cpuModels };
}

/** Probes QEMU's capabilities once, at the first call of `ask`. */
export function createQemuCapabilityProbe(qemu: QemuBinary): QemuCapabilityProbe {
  let offer: QemuCapabilities = { machine: {}, cpuFeatures: {} };
  let pendingProbe: Promise<void> | null = null;
  const ask = async (): Promise<void> => {
    const [machine, cpuFeatures] = await Promise.all([
      queryMachineTypes(qemu),
      hostCpuFeatures(qemu),
    ]);
    offer = { machine, cpuFeatures };
  };
  return {
    offer: () => offer,
    queryCapabilities: (done) => {
      pendingProbe ??= ask();
      completeFromPromise(
        () =>
          Promise.race([
            pendingProbe,
            delay(QEMU_PROBE_CALLER_TIMEOUT_MS, null, { ref: false }),
          ]).then(() => {}),
        done,
      );
    },
  };
}

function queryMachineTypes(qemu: QemuBinary): Promise<QemuCapabilities['machine']> {
  const options = { env: { ...process.env, ...qemu.env }, timeout: QEMU_HELP_TIMEOUT_MS };
  return new Promise((resolve) => {
    execFile(qemu.binary, [...qemu.args, '-machine', 'help'], options, (error, stdout) => {
      resolve(error === null ? { machine: parseMachineTypes(stdout) } : {});
    });
  });
}

/** Parses `-machine help`: a heading, then one line per machine type that starts with its name. */
export function parseMachineTypes(help: string): readonly string[] {
  const lines = help.trim().split('\n').slice(1);
  return lines.map((line) => line.split(/\s/, 1)[0] ?? '').filter((name) => name !== '');
}
