/** The machines that this host can run, as far as that can be known before a guest arrives. */
import { execFile } from 'node:child_process';
import { cpus } from 'node:os';
import type { QemuBinary } from '../ports/hypervisor.ts';

/** The keys are those of guests' descriptions. An absent key means unknown. */
export type HostMachine = Readonly<Record<string, readonly string[]>>;

const HELP_WITHIN_MS = 30_000;

/** QEMU is asked at the first call; until it answers, its machine types are not known. */
export function hostMachine(qemu: QemuBinary): () => HostMachine {
  const processors = [...new Set(cpus().map(({ model }) => model.trim()))];
  let known: HostMachine = { architecture: [process.arch], processor: processors };
  let isAsked = false;
  return () => {
    if (!isAsked) {
      isAsked = true;
      const env = { ...process.env, ...qemu.env };
      const words = [...qemu.args, '-machine', 'help'];
      execFile(qemu.binary, words, { env, timeout: HELP_WITHIN_MS }, (error, stdout) => {
        if (error === null) known = { ...known, machine: machineTypes(stdout) };
      });
    }
    return known;
  };
}

/** A line per type, its name first; the first line is a heading. */
export function machineTypes(help: string): readonly string[] {
  const lines = help.trim().split('\n').slice(1);
  return lines.map((line) => line.split(/\s/, 1)[0] ?? '').filter((name) => name !== '');
}
