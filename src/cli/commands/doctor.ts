/** `dwcp doctor`: checks what this machine supports and prints a fix for each problem. */
import type { Command } from 'commander';
import { addCommand, type JsonOption, printResult } from '../output.ts';

interface DoctorOptions extends JsonOption {
  readonly dataDir: string;
  readonly libvirt?: true;
  readonly socket?: string;
}

export function addDoctorCommand(program: Command): void {
  addCommand(
    program,
    'doctor',
    'check this host for what dwcp needs, and print a fix for each problem',
    'dwcp doctor --json',
  )
    .option('--data-dir <dir>', "the agent's data directory", '/var/lib/dwcp')
    .option('--libvirt', 'check only libvirt, and the relay if one runs')
    .option('--socket <path>', "with --libvirt: libvirtd's socket, if it is not the usual one")
    .action(async (options: DoctorOptions) => {
      const { thisHost } = await import('../doctor/host.ts');
      const { examineHost, examineLibvirt, formatReport } = await import('../doctor/report.ts');
      const report = options.libvirt
        ? examineLibvirt(thisHost(), options.socket)
        : examineHost(thisHost(), { dataDir: options.dataDir });
      printResult(options, report, formatReport(report));
      if (!report.ok) process.exitCode = 1;
    });
}
