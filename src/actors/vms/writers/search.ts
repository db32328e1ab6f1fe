/** Asks every host for the writers of a VM's volumes, and answers that question for this host. */
import { forAllDisks } from '../../../hypervisors/vmm/disks/fan-out.ts';
import type { QemuToManage } from '../../../ports/hypervisor.ts';
import type { StoredSpec } from '../../../ports/vms.ts';
import type { ResolvedPath, Writer, WrittenVolume } from '../../../ports/writers.ts';
import { RefuseSavedMemory } from '../../../protocols/vms/domains/saved-memory.ts';
import {
  type FindWritersRequest,
  trustsPeers,
  type VmProcedureCore,
} from '../../../protocols/vms/procedure.ts';
import { disksToOpen } from '../../../protocols/vms/writers/logged.ts';
import { isSameVolume } from '../../../protocols/vms/writers/same-volume.ts';
import {
  conflictRefusal,
  type HostAnswer,
  VOLUME_IN_USE_CODE,
  type WriterSearch,
  writerRefusal,
} from '../../../protocols/vms/writers/verdict.ts';
import { type Completion, failed, succeeded } from '../../../util/errors.ts';
import { call, type Steps, startCall } from '../../../util/steps.ts';
import type { Shelf } from '../../consensus/shelf.ts';
import type { LocalProcess, LocalWriters, LocalWritersDependencies } from './local.ts';

export interface WriterFinderDependencies extends LocalWritersDependencies {
  readonly local: LocalWriters;
  readonly reports: Shelf<readonly Writer[]>;
  readonly run: (core: VmProcedureCore<void>, done: Completion<void>) => void;
  readonly call: (
    peer: string,
    request: FindWritersRequest,
    done: Completion<readonly Writer[]>,
    timeoutMs: number,
  ) => void;
}

/** Well below the time that the host which asked for the start waits for it. */
const ANSWER_TIMEOUT_MS = 5_000;
/** Most of that time, because sound storage answers late too if its host is overloaded for a moment. */
const LOOKUP_TIMEOUT_US = 3_000_000;

export class WriterFinder {
  readonly #dependencies: WriterFinderDependencies;
  readonly #searches = new Set<WriterSearch>();
  /** The last search of each VM that passed. It counts while the VM is being started. */
  readonly #passedSearchByVm = new Map<string, WriterSearch>();

  constructor(dependencies: WriterFinderDependencies) {
    this.#dependencies = dependencies;
  }

  /** Begin the start as this ends, or another start could miss both the search and the process. */
  *beforeStart(vm: string, spec: StoredSpec): Steps<void> {
    const disks = disksToOpen(vm, spec, this.#dependencies.knowledge);
    yield* this.#search({ vm, purpose: 'start', volumes: yield* this.#resolveOwn(disks) });
  }

  /** For a domain that runs here. */
  *beforeDomainAdoption(vm: string, spec: StoredSpec & { kind: 'libvirt' }): Steps<void> {
    const volumes = yield* this.#resolveOwn(this.#dependencies.knowledge.disksOf(spec));
    const isOwn = ({ domain }: LocalProcess): boolean => domain?.uuid === spec.uuid;
    yield* this.#search({ vm, purpose: 'adopt', volumes }, isOwn);
  }

  /** For a QEMU that the embedder starts, or that runs already. */
  *beforeQemuAdoption(vm: string, qemu: QemuToManage): Steps<void> {
    const { local, knowledge } = this.#dependencies;
    const { sharedDisks } = qemu;
    const spec = { kind: 'qemu', sharedDisks, localDisks: [] } as const;
    if ('args' in qemu) return yield* this.beforeStart(vm, { ...spec, args: qemu.args });
    const isOwn = ({ pid }: LocalProcess): boolean => pid === qemu.pid;
    const processes = (yield* local.processes('unmanaged')).filter(isOwn);
    const disks = knowledge.disksOf({ ...spec, args: processes[0]?.qemuArgs ?? [] });
    const shared = sharedDisks.map((location) => ({ location, ...DECLARED_SHARED }));
    const declared = yield* local.resolve([...disks, ...shared]);
    // Its other files, such as logs, may well have other writers.
    const volumes = (yield* local.describe(processes))
      .flatMap((writer) => writer.volumes)
      .flatMap((open) => {
        const names = declared.filter((each) => isSameVolume(each, open, true));
        const { location = open.location, isShared = false } =
          names.find((each) => each.isShared) ?? {};
        return names.length > 0 || open.identity?.isDevice ? { ...open, location, isShared } : [];
      });
    yield* this.#search({ vm, purpose: 'adopt', volumes }, isOwn);
  }

  *answer(request: FindWritersRequest): Steps<readonly Writer[]> {
    const { knowledge, run } = this.#dependencies;
    const { vm, starter, disks: volumes } = request;
    const writers = yield* this.#findHere(vm, volumes);
    const here = writers.map((writer) => ({ ...writer, host: knowledge.self }));
    const refusal = conflictRefusal({ vm, purpose: 'start', volumes }, here, starter);
    // A libvirtd that hangs must not hide the writers.
    if (refusal === null)
      yield* call<void>((done) => run(new RefuseSavedMemory(vm, knowledge), done));
    return writers;
  }

  *#search(search: WriterSearch, isOwn?: (process: LocalProcess) => boolean): Steps<void> {
    const { knowledge } = this.#dependencies;
    const { vm, volumes } = search;
    if (volumes.length === 0) return;
    this.#searches.add(search);
    try {
      const answers = yield* this.#askAllHosts(search, isOwn);
      const refusal = writerRefusal(search, knowledge, answers);
      if (refusal !== null) throw refusal;
      this.#forgetEndedStarts();
      this.#passedSearchByVm.set(vm, search);
    } finally {
      this.#searches.delete(search);
    }
  }

  *#askAllHosts(
    search: WriterSearch,
    isOwn?: (process: LocalProcess) => boolean,
  ): Steps<readonly HostAnswer[]> {
    const answers: HostAnswer[] = [];
    const peersAnswered = startCall<void>((done) =>
      forAllDisks(this.#peersToAsk(search), this.#askPeer.bind(this, search, answers), done),
    );
    const writers = yield* this.#findHere(search.vm, search.volumes, isOwn);
    yield* peersAnswered;
    return [{ host: this.#dependencies.knowledge.self, isSilent: false, writers }, ...answers];
  }

  /** Under PBFT, one host's word must not keep every VM from starting. */
  #peersToAsk({ volumes }: WriterSearch): readonly string[] {
    const { knowledge } = this.#dependencies;
    const isPlainlyLocal = ({ isShared, identity }: WrittenVolume): boolean =>
      !isShared && !identity?.isDevice;
    if (!trustsPeers(knowledge) || volumes.every(isPlainlyLocal)) return [];
    const hosts = knowledge.log().hosts.list();
    return hosts.flatMap(({ host }) => (host === knowledge.self ? [] : host));
  }

  /** A host refuses if it has the VM's saved memory. */
  #askPeer(
    search: WriterSearch,
    answers: HostAnswer[],
    host: string,
    done: Completion<void>,
  ): void {
    const { knowledge, reports, call: callPeer } = this.#dependencies;
    const question = { vm: search.vm, starter: knowledge.self, disks: search.volumes };
    const onAnswer: Completion<readonly Writer[]> = (answer) => {
      if (!answer.ok && answer.error.code === VOLUME_IN_USE_CODE) return done(failed(answer.error));
      const writers = answer.ok ? answer.value : (reports.get(host) ?? []);
      answers.push({ host, isSilent: !answer.ok, writers });
      done(succeeded(undefined));
    };
    callPeer(host, { type: 'findWriters', ...question }, onAnswer, ANSWER_TIMEOUT_MS);
  }

  *#findHere(
    vm: string,
    volumes: readonly WrittenVolume[],
    isOwn: (process: LocalProcess) => boolean = () => false,
  ): Steps<readonly Writer[]> {
    const { local, knowledge, clock } = this.#dependencies;
    const deadlineUs = clock.nowUs() + LOOKUP_TIMEOUT_US;
    this.#forgetEndedStarts();
    const starting = [...this.#searches, ...this.#passedSearchByVm.values()]
      .filter((search) => search.vm !== vm)
      .map((search) => ({ vm: search.vm, volumes: search.volumes }));
    const wasMigrating = knowledge.isMigrating(vm);
    // On a busy host these would queue behind the lookups of every process's files, and time out.
    const lookups = local.lookUp(volumes);
    const found = yield* local.processes('all');
    // The pid of a migration's destination is known only to its driver.
    const mayBeArriving = ({ vm: owner, domain, qemuArgs }: LocalProcess): boolean =>
      (wasMigrating || knowledge.isMigrating(vm)) && !owner && !domain && qemuArgs !== null;
    const processes = found.map((each) =>
      isOwn(each) || mayBeArriving(each) ? { ...each, vm } : each,
    );
    return yield* local.writersOf(lookups, processes, starting, deadlineUs);
  }

  #forgetEndedStarts(): void {
    for (const vm of this.#passedSearchByVm.keys())
      if (!this.#dependencies.knowledge.isStartingOrAdopting(vm)) this.#passedSearchByVm.delete(vm);
  }

  /** Unlike other hosts, this one waits for its storage, and fails if that does. */
  *#resolveOwn(disks: readonly WrittenVolume[]): Steps<readonly WrittenVolume[]> {
    const { processes } = this.#dependencies;
    const volumes: WrittenVolume[] = [];
    for (const disk of disks) {
      const found = disk.location.startsWith('/')
        ? yield* call<ResolvedPath>((done) => processes.resolve(disk.location, done))
        : {};
      volumes.push({ ...disk, ...found });
    }
    return volumes;
  }
}

const DECLARED_SHARED = { servers: [], isShared: true, isShareable: false };
