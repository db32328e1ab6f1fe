/** What the inspections of a source QEMU's run-time state have in common. */
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { commandLine, workingDirectoryOf } from '../../process/find.ts';
import { type CommandOption, readCommandLine } from '../../vmm/command-line.ts';
import type { QmpClient } from '../../vmm/qmp.ts';

export interface RunningVm {
  readonly qmp: QmpClient;
  readonly pid: number;
  /** The directory against which relative paths resolve. */
  readonly workingDirectory: string;
  /** The process's own command line, with the options that do not migrate. */
  readonly startupOptions: readonly CommandOption[];
  readonly warnings: WarningCollector;
}

export function runningVm(qmp: QmpClient, pid: number, warnings: WarningCollector): RunningVm {
  const startupOptions = readCommandLine(commandLine(pid).slice(1));
  return { qmp, pid, workingDirectory: workingDirectoryOf(pid), startupOptions, warnings };
}

/** Whether `name` is the whole value of a setting in any option, also within JSON. */
export function isNamedInOptions(name: string, options: readonly CommandOption[]): boolean {
  return options.some(({ value }) => value?.split(/[=,:"\\]/).includes(name));
}
