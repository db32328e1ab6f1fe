/** Finds the writers on this host, and tells those that dwcp manages from the others. */
import { forAllDisks } from '../../../hypervisors/vmm/disks/fan-out.ts';
import type { Clock } from '../../../ports/clock.ts';
import type { ActiveDomain } from '../../../ports/domains.ts';
import type {
  HostProcess,
  ProcessInspector,
  ResolvedPath,
  Writer,
  WrittenVolume,
} from '../../../ports/writers.ts';
import type { HostKnowledge } from '../../../protocols/vms/procedure.ts';
import { loggedVolumesOf } from '../../../protocols/vms/writers/logged.ts';
import {
  hasUnresolvedFile,
  isStorageDaemon,
  volumesOfProcess,
} from '../../../protocols/vms/writers/processes.ts';
import { isSameVolume } from '../../../protocols/vms/writers/same-volume.ts';
import { type Completion, succeeded } from '../../../util/errors.ts';
import { call, runSteps, type Steps, startCall, tryCall, waitAtMost } from '../../../util/steps.ts';
import type { KnowledgeDependencies } from '../knowledge.ts';

export interface LocalWritersDependencies extends Pick<KnowledgeDependencies, 'view' | 'ports'> {
  readonly clock: Clock;
  readonly knowledge: HostKnowledge;
  readonly processes: ProcessInspector;
}

export interface LocalProcess extends HostProcess {
  readonly vm: string | undefined;
  readonly domain: ActiveDomain | undefined;
}

/** The lookups of some volumes' paths, which run while the caller does something else. */
export interface VolumeLookups {
  readonly volumes: readonly WrittenVolume[];
  /** One whose storage fails, or hangs until `deadlineUs`, stays as it is. Call it once. */
  resolved(deadlineUs: number): Steps<readonly WrittenVolume[]>;
  isUnresolved(volume: WrittenVolume): boolean;
}

/** The least time that a lookup gets. */
const RESOLVE_TIMEOUT_US = 1_000_000;

export class LocalWriters {
  readonly #dependencies: LocalWritersDependencies;

  constructor(dependencies: LocalWritersDependencies) {
    this.#dependencies = dependencies;
  }

  *processes(which: 'all' | 'unmanaged'): Steps<readonly LocalProcess[]> {
    const { processes, ports, knowledge } = this.#dependencies;
    const skippedPids = which === 'all' ? [] : [...this.#vmByPid().keys()];
    const found = yield* call<readonly HostProcess[]>((done) => processes.list(skippedPids, done));
    // Without libvirt's files, a domain still counts as a QEMU.
    const domains = yield* tryCall<readonly ActiveDomain[]>((done) =>
      ports.domains && found.some(({ qemuArgs }) => qemuArgs)
        ? ports.domains.activeDomains(done)
        : done(succeeded([])),
    );
    const vmByPid = this.#vmByPid();
    const isArriving = ({ name, uuid }: ActiveDomain): boolean =>
      knowledge.domains.get(name)?.spec.uuid === uuid &&
      (knowledge.isStartingOrAdopting(name) || knowledge.isMigrating(name));
    return found.flatMap((process) => {
      const domain = domains.ok ? domains.value.find(({ pid }) => pid === process.pid) : undefined;
      const vm =
        vmByPid.get(process.pid) ?? (domain && isArriving(domain) ? domain.name : undefined);
      const isLeftOut = isStorageDaemon(process) || (which === 'unmanaged' && vm !== undefined);
      return isLeftOut ? [] : { ...process, vm, domain };
    });
  }

  /**
   * Those of `processes` and `startingVms` that have one of the volumes, under the name by which it was asked for.
   * A volume whose storage has not answered by `deadlineUs` makes writers uncertain.
   */
  *writersOf(
    lookups: VolumeLookups,
    processes: readonly LocalProcess[],
    startingVms: readonly Writer[],
    deadlineUs: number,
  ): Steps<readonly Writer[]> {
    const wanted = lookups.volumes;
    const resolved = yield* lookups.resolved(deadlineUs);
    const unresolved = wanted.filter(lookups.isUnresolved);
    const matching = (volumes: readonly WrittenVolume[]): readonly WrittenVolume[] =>
      volumes.flatMap((volume) => {
        const asked = resolved.find((each) => isSameVolume(each, volume, true));
        if (asked !== undefined) return { ...volume, location: asked.location };
        return wanted.some((each) => isSameVolume(each, volume, false)) ? volume : [];
      });
    const suspects = processes.filter(
      (each) => each.files === null || matching(volumesOfProcess(each, this.#disksOf(each))).length,
    );
    const writers = [...startingVms, ...(yield* this.describe(suspects))]
      .map((writer) => ({ ...writer, volumes: matching(writer.volumes) }))
      .filter(({ volumes }) => volumes.length > 0);
    const hidden = processes.filter(
      (each) => unresolved.length && !each.vm && hasUnresolvedFile(each),
    );
    return [
      ...writers,
      ...hidden.map((each) => ({ ...writerOf(each, unresolved), isUncertain: true })),
    ];
  }

  *describe(processes: readonly LocalProcess[]): Steps<readonly Writer[]> {
    const disks = processes.map((process) => this.#disksOf(process));
    const resolved = [...(yield* this.resolve(disks.flat()))];
    return processes.map((process, at) =>
      writerOf(process, volumesOfProcess(process, resolved.splice(0, disks[at]?.length))),
    );
  }

  /** The volumes as their paths lead to them here. One whose storage fails or hangs stays as it is. */
  resolve(volumes: readonly WrittenVolume[]): Steps<readonly WrittenVolume[]> {
    return this.lookUp(volumes).resolved(this.#dependencies.clock.nowUs());
  }

  lookUp(volumes: readonly WrittenVolume[]): VolumeLookups {
    const { clock, processes } = this.#dependencies;
    const paths = new Set(volumes.flatMap(({ location }) => (location[0] === '/' ? location : [])));
    const found = new Map<string, ResolvedPath>();
    const resolve = (path: string, done: Completion<void>): void =>
      processes.resolve(path, (outcome) => {
        if (outcome.ok) found.set(path, outcome.value);
        done(succeeded(undefined));
      });
    const answers = startCall<void>((done) => forAllDisks([...paths], resolve, done));
    return {
      volumes,
      isUnresolved: ({ location }) => paths.has(location) && !found.has(location),
      *resolved(deadlineUs) {
        if (paths.size === 0) return volumes;
        const timeoutUs = Math.max(RESOLVE_TIMEOUT_US, deadlineUs - clock.nowUs());
        yield* waitAtMost(clock, timeoutUs, (done) => runSteps(clock, answers, done));
        return volumes.map((volume) => ({ ...volume, ...found.get(volume.location) }));
      },
    };
  }

  #disksOf({ vm, domain, qemuArgs: args }: LocalProcess): readonly WrittenVolume[] {
    const { knowledge } = this.#dependencies;
    const logged = vm === undefined ? [] : loggedVolumesOf(vm, knowledge);
    if (domain !== undefined || args === null) return [...logged, ...(domain?.disks ?? [])];
    return [
      ...logged,
      ...knowledge.disksOf({ kind: 'qemu', args, sharedDisks: [], localDisks: [] }),
    ];
  }

  #vmByPid(): ReadonlyMap<number, string> {
    const { guests, unresponsivePidByVm } = this.#dependencies.view;
    return new Map([
      ...[...guests.values()].map(({ pid, name }) => [pid, name] as const),
      ...[...unresponsivePidByVm].map(([vm, pid]) => [pid, vm] as const),
    ]);
  }
}

function writerOf(
  { vm, domain, pid, startTicks, program }: LocalProcess,
  volumes: readonly WrittenVolume[],
): Writer {
  const domainId = domain && { name: domain.name, uuid: domain.uuid };
  return { vm, domain: domainId, pid, startTicks, program, volumes };
}
