/** The processor time that one host spends on a migration, and its agent's private memory. */
import { readFileSync } from 'node:fs';
import { readTextOrEmpty } from '../../src/hypervisors/process/find.ts';
import { HOST_FILES } from '../../src/system/host-files.ts';
import type { LabHost } from '../libvirt/cluster/host.ts';
import { sum } from '../statistics.ts';

export interface ThreadLoad {
  readonly name: string;
  readonly cpuMs: number;
  /** Its process has no other thread of that kind, so more cores would not share its work. */
  readonly isSingle: boolean;
}

export interface HostLoad {
  /** Of every process on the host, including the command, but not of the guests' own processors. */
  readonly cpuMs: number;
  /** Those of the agent and of each QEMU, the busiest first. */
  readonly threads: readonly ThreadLoad[];
  /** The most private memory that the agent had. */
  readonly agentBytes: number;
}

interface Thread {
  readonly pid: string;
  name: string;
  readonly startMs: number;
  latestMs: number;
}

const GUEST_THREAD = /^QEMU (?:ALL )?CPU/;

/** The time of all processes that have ever run on the host. */
export function hostCpuMs(host: LabHost): number {
  const stat = readFileSync(host.file('/sys/fs/cgroup/cpu.stat'), 'utf8');
  return Number(/^usage_usec (\d+)/m.exec(stat)?.[1]) / 1000;
}

export class HostMeter {
  readonly #host: LabHost;
  readonly #agentPid: string;
  readonly #domains: readonly string[];
  readonly #threads = new Map<string, Thread>();
  readonly #startMs: number;
  #agentBytes = 0;

  /** `agentPid` is the id that the host itself sees. */
  constructor(host: LabHost, agentPid: string, domains: readonly string[]) {
    this.#host = host;
    this.#agentPid = agentPid;
    this.#domains = domains;
    this.#sampleAll(true);
    this.#startMs = hostCpuMs(host);
  }

  /** To call every so often, because the source QEMU and many threads end before the command does. */
  sample(): void {
    this.#sampleAll(false);
  }

  load(): HostLoad {
    this.sample();
    const all = [...this.#threads.values()];
    const kindOf = ({ pid, name }: Thread): string => `${pid} ${name.replace(/\d+/g, '')}`;
    const loads = all.map((thread) => ({
      name: thread.name,
      cpuMs: thread.latestMs - thread.startMs,
      isSingle: all.every((other) => other === thread || kindOf(other) !== kindOf(thread)),
    }));
    const isGuest = ({ name }: ThreadLoad): boolean => GUEST_THREAD.test(name);
    const guestMs = sum(loads.filter(isGuest).map(({ cpuMs }) => cpuMs));
    return {
      cpuMs: hostCpuMs(this.#host) - this.#startMs - guestMs,
      threads: loads.filter((each) => !isGuest(each)).sort((one, other) => other.cpuMs - one.cpuMs),
      agentBytes: this.#agentBytes,
    };
  }

  #sampleAll(isStart: boolean): void {
    this.#sampleProcess('agent', this.#agentPid, isStart);
    const kib = /^RssAnon:\s+(\d+)/m.exec(this.#read(`/proc/${this.#agentPid}/status`))?.[1];
    this.#agentBytes = Math.max(this.#agentBytes, 1024 * Number(kib ?? 0));
    for (const domain of this.#domains) {
      const pid = this.#read(`/run/libvirt/qemu/${domain}.pid`);
      if (pid !== '') this.#sampleProcess('QEMU', pid, isStart);
    }
  }

  #sampleProcess(program: string, pid: string, isStart: boolean): void {
    for (const id of HOST_FILES.listDirectory(this.#host.file(`/proc/${pid}/task`))) {
      const task = `/proc/${pid}/task/${id}`;
      const [nanoseconds = ''] = this.#read(`${task}/schedstat`).split(' ');
      if (nanoseconds === '') continue;
      const latestMs = Number(nanoseconds) / 1e6;
      const thread = this.#threads.get(id) ?? {
        pid,
        name: '',
        startMs: isStart ? latestMs : 0,
        latestMs: 0,
      };
      // A thread may name itself only after it was first seen.
      if (thread.name === '' || (thread.latestMs < 1 && latestMs >= 1))
        thread.name = `${program} ${id === pid ? 'main' : this.#read(`${task}/comm`)}`;
      thread.latestMs = latestMs;
      this.#threads.set(id, thread);
    }
  }

  #read(path: string): string {
    return readTextOrEmpty(this.#host.file(path)).trim();
  }
}
