/** `dwcp doctor`: checks what this machine supports and prints a fix for each problem. */
import type { Command } from 'commander';
import { addCommand, type JsonOption, printResult } from '../output.ts';

interface DoctorOptions extends JsonOption {
  readonly dataDir: string;
  readonly libvirt?: true;
}

export function addDoctorCommand(program: Command): void {
  addCommand(
    program,
    'doctor',
    'check this host for what dwcp needs, and print a fix for each problem',
    'dwcp doctor --json',
  )
    .option('--data-dir <dir>', "the agent's data directory", '/var/lib/dwcp')
    .option('--libvirt', 'check instead what libvirt needs to migrate through a relay')
    .action(async (options: DoctorOptions) => {
      const { thisHost } = await import('../doctor/host.ts');
      const { examine, examineLibvirt, formatReport } = await import('../doctor/report.ts');
      const report = options.libvirt
        ? examineLibvirt(thisHost())
        : examine(thisHost(), { dataDir: options.dataDir });
      printResult(options, report, formatReport(report));
      if (!report.ok) process.exitCode = 1;
    });
}
