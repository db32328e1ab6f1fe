/**
 * The actor that watches the writers which dwcp does not manage. It reports their volumes in the
 * log, for the time when this host is silent, and raises the alarm if one is a second copy of a VM.
 */
import type { DomainId } from '../../../ports/libvirt/daemon.ts';
import type { Writer, WrittenVolume } from '../../../ports/writers.ts';
import { trustsPeers } from '../../../protocols/vms/procedure.ts';
import { type LoggedWriter, runningVms } from '../../../protocols/vms/writers/logged.ts';
import { describeWriter, findCopiedVm } from '../../../protocols/vms/writers/verdict.ts';
import { hasSameInode, hasStorageIdentity } from '../../../protocols/volumes/identity.ts';
import { type Completion, DwcpError, type Outcome } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { call, runSteps, type Steps, waitAtMost } from '../../../util/steps.ts';
import { tellOrFail } from '../../calls.ts';
import type { DocumentKind, Shelf } from '../../consensus/shelf.ts';
import { schedulePoll } from '../../host/poll.ts';
import type { ActorContext, ActorHost, ActorRef } from '../../host/system.ts';
import type { DomainDependencies } from '../domains/domains.ts';
import type { LocalProcess, LocalWriters, LocalWritersDependencies } from './local.ts';
import { writersSchema } from './schemas.ts';

/** One for each host that has unmanaged writers. */
export const WRITER_REPORT_KIND: DocumentKind<readonly Writer[]> = {
  prefix: 'writers/',
  purpose: 'upkeep',
  schema: writersSchema,
};

export interface WriterWatchDependencies
  extends LocalWritersDependencies,
    Pick<DomainDependencies, 'ownership' | 'warn'> {
  readonly local: LocalWriters;
  readonly reports: Shelf<readonly Writer[]>;
  /** All agents share one machine. Each search then sees every process, and none is one host's. */
  readonly isOneMachine: () => boolean;
}

type Message =
  | { readonly type: 'poll' }
  | { readonly type: 'look'; readonly done: Completion<void> }
  | { readonly type: 'looked'; readonly outcome: Outcome<void> };

const POLL_INTERVAL_US = 2_000_000;
/** How often writers that have not changed are compared with the cluster's VMs again. */
const COMPARE_INTERVAL_US = 30_000_000;
/** Long enough for libvirt to start a QEMU, whose open files then take over. */
const EXPECTED_DOMAIN_US = 15_000_000;
/** An unmanaged domain starts without a quorum too. */
const REPORT_WAIT_US = 2_000_000;
/** Enough for about 400 volumes. */
const REPORT_CHARS_MAX = 128 * 1024;
const EXPECTED_DOMAINS_MAX = 256;
const RESOLVED_VOLUMES_MAX = 256;

export class WriterWatch {
  readonly #dependencies: WriterWatchDependencies;
  readonly #actor: ActorRef<Message>;
  #expectedDomains: readonly { readonly writer: Writer; readonly untilUs: number }[] = [];
  /** Those who wait for the look under way, if there is one, and for the next. */
  #waiting: Completion<void>[] | null = null;
  #waitingForNext: Completion<void>[] = [];
  #lastPids: readonly number[] = [];
  #compared = { state: '', writers: [] as readonly Writer[] };
  #lastProblem = '';

  constructor(host: ActorHost, dependencies: WriterWatchDependencies) {
    this.#dependencies = dependencies;
    this.#actor = host.spawn<null, Message>({
      name: 'writers',
      mailboxLimit: 256,
      initialState: () => null,
      behavior: (state, message, context) => {
        this.#receive(message, context);
        return state;
      },
    });
    this.#actor.tell({ type: 'poll' });
    // A VM that was released is an unmanaged writer from then on.
    dependencies.view.events$.subscribe((event) => {
      if (event.type === 'guest' && event.status === null) this.#actor.tell({ type: 'poll' });
    });
  }

  /** Throws if an unmanaged domain has the name or a disk of one of `vms`. Otherwise reports its disks. */
  *admitDomain(
    domain: DomainId,
    disks: readonly WrittenVolume[],
    vms: readonly LoggedWriter[],
  ): Steps<void> {
    const { local, clock, knowledge } = this.#dependencies;
    const writer = { domain, volumes: yield* local.resolve(disks) };
    const copied = findCopiedVm(
      writer,
      yield* this.#resolveDoubtful(vms, [writer]),
      knowledge.self,
    );
    if (copied !== null) throw copiedVmError(domain, copied.vm, copied.what);
    const expected = { writer, untilUs: clock.nowUs() + EXPECTED_DOMAIN_US };
    this.#expectedDomains = [...this.#expectedDomains.slice(-EXPECTED_DOMAINS_MAX), expected];
    yield* waitAtMost(clock, REPORT_WAIT_US, (done) =>
      tellOrFail(this.#actor, { type: 'look', done }, done),
    );
  }

  #receive(message: Message, context: ActorContext<Message>): void {
    if (message.type === 'poll') schedulePoll(context, POLL_INTERVAL_US);
    else if (message.type === 'look') this.#waitingForNext.push(message.done);
    else {
      for (const done of this.#waiting ?? []) context.effect(() => done(message.outcome));
      this.#waiting = null;
      context.effect(() => this.#warnOnce(message.outcome));
      if (this.#waitingForNext.length === 0) return;
    }
    if (this.#waiting !== null) return;
    this.#waiting = this.#waitingForNext.splice(0);
    const looked = context.completion<void>((outcome) => ({ type: 'looked', outcome }));
    context.effect(() => runSteps(this.#dependencies.clock, this.#look(), looked));
  }

  *#look(): Steps<void> {
    const { local, clock, ownership, knowledge, reports, isOneMachine } = this.#dependencies;
    if (isOneMachine() || ownership.hasCaughtUp?.() === false) return;
    const writers = yield* this.#compare(
      (yield* local.processes('unmanaged')).flatMap(lastingPartOf),
    );
    if (!trustsPeers(knowledge)) return;
    this.#expectedDomains = this.#expectedDomains.filter(({ untilUs }) => untilUs > clock.nowUs());
    const all = [...writers, ...this.#expectedDomains.map(({ writer }) => writer)];
    const wanted = writersSchema.parse(all.filter(({ volumes }) => volumes.length > 0));
    let chars = 0;
    const fitting = wanted.filter((writer) => {
      chars += JSON.stringify(writer).length;
      return chars <= REPORT_CHARS_MAX;
    });
    const report = fitting.length === 0 ? null : fitting;
    if (JSON.stringify(report) !== JSON.stringify(reports.get(knowledge.self)))
      yield* call<void>((done) => reports.put(knowledge.self, report, done));
    const formerHost = [...reports.names()].find((host) => !knowledge.log().hosts.has(host));
    if (formerHost !== undefined) reports.put(formerHost, null, () => {});
    if (fitting.length < wanted.length) throw reportFullError(wanted.length - fitting.length);
  }

  /** Raises or ends the alarm, and returns the writers to report. */
  *#compare(processes: readonly LocalProcess[]): Steps<readonly Writer[]> {
    const { local, clock, knowledge, view, warn } = this.#dependencies;
    const { self, isMigrating, isStartingOrAdopting, hasProcess } = knowledge;
    const lastPids = this.#lastPids;
    this.#lastPids = processes.map(({ pid }) => pid);
    const vms = processes.length === 0 ? [] : knowledge.log().list();
    const arriving = vms.flatMap(({ vm }) =>
      isMigrating(vm) || isStartingOrAdopting(vm) ? vm : [],
    );
    const period = Math.floor(clock.nowUs() / COMPARE_INTERVAL_US);
    const state = JSON.stringify([processes, lastPids, arriving, period]);
    if (state === this.#compared.state) return this.#compared.writers;
    const found = yield* local.describe(processes);
    const running =
      vms.length === 0 ? [] : yield* this.#resolveDoubtful(runningVms(knowledge), found);
    const [writers, copiedVms] = [[] as Writer[], new Set<string>()];
    for (const writer of found) {
      const copied = findCopiedVm(writer, running, self);
      if (copied !== null && arriving.includes(copied.vm)) continue;
      writers.push(writer);
      // The first look may have met a process of the VM that was just ending.
      if (copied === null || !lastPids.includes(writer.pid ?? 0)) continue;
      const { vm, what } = copied;
      const isReleasedHere = knowledge.log().get(vm)?.owner === self && !hasProcess(vm);
      if (isReleasedHere) continue;
      copiedVms.add(vm);
      if (!view.problems.has(vm, 'secondCopy'))
        warn({ vm }, `${describeWriter(writer)} runs here with the ${what} of this VM`);
    }
    view.problems.setAll('secondCopy', copiedVms);
    this.#compared = { state, writers };
    return writers;
  }

  /** Looks up those volumes of `vms` here that their identity in the log cannot tell from the writers'. */
  *#resolveDoubtful(
    vms: readonly LoggedWriter[],
    writers: readonly Writer[],
  ): Steps<readonly LoggedWriter[]> {
    const { local, knowledge } = this.#dependencies;
    const written = writers.flatMap(({ volumes }) =>
      volumes.flatMap((each) => each.identity ?? []),
    );
    const isDoubtful = ({ identity }: WrittenVolume): boolean =>
      !identity ||
      !hasStorageIdentity(identity) ||
      written.some((each) => hasSameInode(each, identity));
    const doubtful = vms
      .flatMap(({ host, volumes }) =>
        volumes.filter((each) => each.isShared || host === knowledge.self),
      )
      .filter(isDoubtful)
      .slice(0, RESOLVED_VOLUMES_MAX);
    const resolved = yield* local.resolve(doubtful);
    const resolvedByLogged = new Map(doubtful.map((each, at) => [each, resolved[at]]));
    return vms.map((vm) => ({
      ...vm,
      volumes: vm.volumes.map((each) => resolvedByLogged.get(each) ?? each),
    }));
  }

  #warnOnce(outcome: Outcome<void>): void {
    const problem = outcome.ok ? '' : outcome.error.message;
    if (problem !== '' && problem !== this.#lastProblem)
      this.#dependencies.warn({}, `cannot report the volumes of unmanaged VMs: ${problem}`);
    this.#lastProblem = problem;
  }
}

/** A QEMU, or the devices of another program. Its files would change the report all the time. */
function lastingPartOf(process: LocalProcess): LocalProcess | [] {
  if (process.isContained) return [];
  if (process.qemuArgs !== null || process.domain !== undefined) return process;
  const files = process.files?.filter(({ identity }) => identity?.isDevice) ?? [];
  return files.length === 0 ? [] : { ...process, files };
}

function copiedVmError({ name }: DomainId, vm: string, what: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_NOT_OWNER',
    `"${name}" has the ${what} of the cluster's VM "${vm}"`,
    {
      hint: `Change that, or start the VM with "dwcp vm start". If this domain replaces it: ${shell`dwcp vm undefine ${vm}`}`,
    },
  );
}

function reportFullError(leftOutCount: number): DwcpError {
  const what = `the report is full, so ${leftOutCount} of them are unprotected while this host is unreachable`;
  return new DwcpError('ERR_DWCP_LIMIT', what, { hint: 'Adopt these VMs.' });
}
