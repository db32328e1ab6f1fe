/** The processor time and private memory of the processes that take part in one migration. */
import { textOf } from '../../src/hypervisors/vmm/find-process.ts';
import { anonymousBytes } from '../endurance/growth.ts';

const ROLES = ['sourceAgent', 'destinationAgent', 'sourceQemu', 'destinationQemu'] as const;
const SAMPLE_EVERY_MS = 50;
/** The unit of the times in /proc/PID/stat. */
const TICK_MS = 10;

type Role = (typeof ROLES)[number];

/** User and system time in milliseconds. A QEMU's includes its guest. 0 for a process that took no part. */
export type CpuTimes = Readonly<Record<Role, number>>;

interface Metered {
  readonly pid: number;
  readonly startMs: number;
  latestMs: number;
}

/** Samples in the background, because the source QEMU ends before its migration does. */
export class ProcessMeter {
  readonly #processes = new Map<Role, Metered>();
  readonly #timer: NodeJS.Timeout;
  #agentBytes = 0;

  constructor(pids: Readonly<Partial<Record<Role, number | undefined>>>) {
    for (const role of ROLES) {
      const pid = pids[role];
      if (pid === undefined) continue;
      const startMs = cpuMsOf(pid) ?? 0;
      this.#processes.set(role, { pid, startMs, latestMs: startMs });
    }
    this.#timer = setInterval(() => this.#sample(), SAMPLE_EVERY_MS);
  }

  /** The most private memory that either agent had. 0 without agents. */
  get agentBytes(): number {
    return this.#agentBytes;
  }

  /** Adds a process unless it is known. It started during the measurement, so all its time counts. */
  join(role: Role, pid: number): void {
    if (!this.#processes.has(role)) this.#processes.set(role, { pid, startMs: 0, latestMs: 0 });
  }

  cpuMs(): CpuTimes {
    this.#sample();
    const used = (role: Role): number => {
      const { latestMs = 0, startMs = 0 } = this.#processes.get(role) ?? {};
      return latestMs - startMs;
    };
    return Object.fromEntries(ROLES.map((role) => [role, used(role)])) as CpuTimes;
  }

  close(): void {
    clearInterval(this.#timer);
  }

  #sample(): void {
    for (const [role, metered] of this.#processes) {
      const cpuMs = cpuMsOf(metered.pid);
      if (cpuMs === null) continue;
      metered.latestMs = cpuMs;
      if (role === 'sourceAgent' || role === 'destinationAgent')
        this.#agentBytes = Math.max(this.#agentBytes, anonymousBytes(metered.pid));
    }
  }
}

export function totalCpuMs(times: CpuTimes): number {
  return ROLES.reduce((sum, role) => sum + times[role], 0);
}

/** Null once the process is gone. */
function cpuMsOf(pid: number): number | null {
  const text = textOf(`/proc/${pid}/stat`);
  if (text === '') return null;
  const fields = text.slice(text.lastIndexOf(')') + 2).split(' ');
  return (Number(fields[11]) + Number(fields[12])) * TICK_MS;
}
