/** What the inspections of a source QEMU's run-time state have in common. */
import type { RemarkList } from '../../../protocols/migration/remarks.ts';
import { type CommandOption, readCommandLine } from '../../vmm/command-line.ts';
import { commandLine, folderOf } from '../../vmm/find-process.ts';
import type { QmpAsker } from '../../vmm/qmp.ts';

export interface RunningVm {
  readonly qmp: QmpAsker;
  readonly pid: number;
  /** The directory against which relative paths resolve. */
  readonly folder: string;
  /** The process's own command line, with the options that do not migrate. */
  readonly started: readonly CommandOption[];
  readonly remarks: RemarkList;
}

export function runningVm(qmp: QmpAsker, pid: number, remarks: RemarkList): RunningVm {
  const started = readCommandLine(commandLine(pid).slice(1));
  return { qmp, pid, folder: folderOf(pid), started, remarks };
}

/** Whether `name` is the whole value of a setting in any option, also within JSON. */
export function isMentioned(name: string, options: readonly CommandOption[]): boolean {
  return options.some(({ value }) => value?.split(/[=,:"\\]/).includes(name));
}
