/** The processor time and private memory of the processes that take part in one migration. */
import { readFileSync } from 'node:fs';
import { readTextOrEmpty } from '../../src/hypervisors/process/find.ts';
import { parseStat } from '../../src/hypervisors/process/stat.ts';
import { HOST_FILES } from '../../src/system/host-files.ts';

const ROLES = ['sourceAgent', 'destinationAgent', 'sourceQemu', 'destinationQemu'] as const;
const SAMPLE_EVERY_MS = 50;
/** Most samples read only the source QEMU, because the meter takes its time from the migration. */
const DETAILS_EVERY = 3;
/** The unit of the times in /proc/PID/stat. */
const TICK_MS = 10;
const GUEST_THREAD = /^(?:ALL )?CPU/;

type Role = (typeof ROLES)[number];

/** User and system time in milliseconds. A QEMU's includes its guest. 0 for a process that took no part. */
export type CpuTimes = Readonly<Record<Role, number>>;

/** The processor time that a host spent on the migration. The guest's own does not count. */
export interface HostLoad {
  readonly cpuMs: number;
  /** With enough cores, this thread sets the rate. */
  readonly busiestThread: { readonly name: string; readonly cpuMs: number };
}

export type HostLoads = Readonly<Record<'source' | 'destination', HostLoad>>;

interface Thread {
  readonly name: string;
  readonly startMs: number;
  latestMs: number;
}

interface Metered {
  readonly pid: number;
  readonly startMs: number;
  latestMs: number;
  readonly threads: Map<string, Thread>;
}

/** Samples in the background, because the source QEMU ends before its migration does. */
export class ProcessMeter {
  readonly #processes = new Map<Role, Metered>();
  readonly #timer: NodeJS.Timeout;
  #agentBytes = 0;
  #samples = 0;

  constructor(pids: Readonly<Partial<Record<Role, number | undefined>>>) {
    for (const role of ROLES) {
      const pid = pids[role];
      if (pid === undefined) continue;
      const startMs = cpuMsOf(pid) ?? 0;
      const metered = { pid, startMs, latestMs: startMs, threads: new Map() };
      this.#processes.set(role, metered);
      sampleThreads(metered, true);
    }
    this.#timer = setInterval(() => this.#sample(), SAMPLE_EVERY_MS);
  }

  /** The most private memory that either agent had. 0 without agents. */
  get agentBytes(): number {
    return this.#agentBytes;
  }

  /** Adds a process unless it is known. It started during the measurement, so all its time counts. */
  join(role: Role, pid: number): void {
    if (this.#processes.has(role)) return;
    this.#processes.set(role, { pid, startMs: 0, latestMs: 0, threads: new Map() });
  }

  cpuMs(): CpuTimes {
    for (const [role, metered] of this.#processes) {
      if (sampleTime(metered) && isAgent(role)) this.#sampleMemory(metered);
    }
    const used = (role: Role): number => {
      const { latestMs = 0, startMs = 0 } = this.#processes.get(role) ?? {};
      return latestMs - startMs;
    };
    return Object.fromEntries(ROLES.map((role) => [role, used(role)])) as CpuTimes;
  }

  hostLoads(): HostLoads {
    const cpuMs = this.cpuMs();
    for (const metered of this.#processes.values()) sampleThreads(metered);
    const threadsOf = (role: Role, program: string) =>
      [...(this.#processes.get(role)?.threads.values() ?? [])].map((thread) => ({
        name: `${program} ${thread.name}`,
        cpuMs: thread.latestMs - thread.startMs,
        isGuest: GUEST_THREAD.test(thread.name),
      }));
    const loadOf = (agent: Role, qemu: Role): HostLoad => {
      const threads = [...threadsOf(agent, 'agent'), ...threadsOf(qemu, 'QEMU')];
      const guestMs = threads.reduce((sum, each) => sum + (each.isGuest ? each.cpuMs : 0), 0);
      const [{ name, cpuMs: busiestMs } = { name: 'none', cpuMs: 0 }] = threads
        .filter(({ isGuest }) => !isGuest)
        .sort((one, other) => other.cpuMs - one.cpuMs);
      // The process's time is rounded down to ticks, and a thread's is not.
      const hostMs = Math.max(busiestMs, cpuMs[agent] + cpuMs[qemu] - guestMs);
      return { cpuMs: hostMs, busiestThread: { name, cpuMs: busiestMs } };
    };
    return {
      source: loadOf('sourceAgent', 'sourceQemu'),
      destination: loadOf('destinationAgent', 'destinationQemu'),
    };
  }

  close(): void {
    clearInterval(this.#timer);
  }

  #sample(): void {
    this.#samples += 1;
    for (const [role, metered] of this.#processes) {
      if (role === 'sourceQemu') sampleTime(metered);
      if (this.#samples % DETAILS_EVERY !== 0) continue;
      // QEMU's migration threads end before the meter is read. An agent's busy threads stay.
      if (!isAgent(role)) sampleThreads(metered);
      else if (sampleTime(metered)) this.#sampleMemory(metered);
    }
  }

  #sampleMemory({ pid }: Metered): void {
    this.#agentBytes = Math.max(this.#agentBytes, anonymousBytes(pid));
  }
}

function isAgent(role: Role): boolean {
  return role === 'sourceAgent' || role === 'destinationAgent';
}

/** False once the process is gone. */
function sampleTime(metered: Metered): boolean {
  const cpuMs = cpuMsOf(metered.pid);
  metered.latestMs = cpuMs ?? metered.latestMs;
  return cpuMs !== null;
}

/** Counts anonymous memory only, which excludes the VM memory that the agent maps. */
export function anonymousBytes(pid: number): number {
  return 1024 * Number(/^RssAnon:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]);
}

export function totalCpuMs(times: CpuTimes): number {
  return ROLES.reduce((sum, role) => sum + times[role], 0);
}

function sampleThreads({ pid, threads }: Metered, isStart = false): void {
  for (const id of HOST_FILES.listDirectory(`/proc/${pid}/task`)) {
    const [nanoseconds = ''] = readTextOrEmpty(`/proc/${pid}/task/${id}/schedstat`).split(' ');
    if (nanoseconds === '') continue;
    const latestMs = Number(nanoseconds) / 1e6;
    const { name, startMs } = threads.get(id) ?? {
      name: id === `${pid}` ? 'main' : readTextOrEmpty(`/proc/${pid}/task/${id}/comm`).trim(),
      startMs: isStart ? latestMs : 0,
    };
    threads.set(id, { name, startMs, latestMs });
  }
}

/** Null once the process is gone. */
function cpuMsOf(pid: number): number | null {
  const stat = parseStat(readTextOrEmpty(`/proc/${pid}/stat`));
  return stat === null ? null : stat.cpuTicks * TICK_MS;
}
