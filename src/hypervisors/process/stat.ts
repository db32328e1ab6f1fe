/** Parses `/proc/PID/stat` and `/proc/PID/task/TID/stat`, which proc(5) describes. */
import { readTextOrEmpty } from './find.ts';

export interface ProcessStat {
  readonly name: string;
  /** One letter, such as `R` for running or `T` for stopped. */
  readonly state: string;
  /** User and system time. A process's covers all its threads. */
  readonly cpuTicks: number;
  /** In clock ticks since boot. */
  readonly startTicks: number;
  readonly residentPages: number;
}

/** Null if the text is empty, or ends before the start time. */
export function parseStat(text: string): ProcessStat | null {
  // The command name in parentheses may itself contain spaces and parentheses.
  const nameEnd = text.lastIndexOf(')');
  const [state, ...numbers] = text.slice(nameEnd + 2).split(' ');
  // proc(5) counts from 1, and the state is field 3.
  const field = (position: number): number => Number(numbers[position - 4]);
  const startTicks = field(22);
  if (state === undefined || !Number.isSafeInteger(startTicks)) return null;
  const name = text.slice(text.indexOf('(') + 1, nameEnd);
  return { name, state, cpuTicks: field(14) + field(15), startTicks, residentPages: field(24) };
}

/** Null if the file cannot be read, which does not prove that the process has ended. */
export function readStat(path: string): ProcessStat | null {
  return parseStat(readTextOrEmpty(path));
}
