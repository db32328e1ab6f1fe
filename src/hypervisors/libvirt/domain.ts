/** One QEMU process of a domain: its signals, its record, and the calls that libvirtd passes to it. */
import type { DomainId, LibvirtConnection, ProcessId } from '../../ports/libvirt/daemon.ts';
import type {
  DomainQemu,
  DomainRecord,
  DomainReference,
  HostProcess,
  LibvirtDriverHost,
} from '../../ports/libvirt/host.ts';
import type { IgnoreSharedGuard, QmpArguments, Throttle } from '../../ports/vmm/process.ts';
import type { ExceededThreshold } from '../../ports/write-watch.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { call, runSteps, type Steps, sleep } from '../../util/steps.ts';
import type { Parking } from '../process/parking.ts';
import { type MigrationJob, updateRecord } from './job.ts';

const QMP_DRAIN_TIMEOUT_MS = 5_000;
const LIBVIRT_RETRY_DELAY_MS = 20;

export function buildDomainReference(
  id: DomainId,
  qemu: ProcessId,
  memoryBytes: number,
): DomainReference {
  const { name, uuid } = id;
  const { pid, startTicks } = qemu;
  const socketPath = `libvirt:${uuid}:${pid}`;
  return { kind: 'libvirt', name, uuid, pid, startTicks, socketPath, memoryBytes };
}

export class Domain implements DomainQemu {
  readonly host: LibvirtDriverHost;
  readonly reference: DomainReference;
  readonly id: DomainId;
  readonly pid: number;
  readonly memoryBytes: number;
  readonly process: HostProcess;
  /** Null outside a migration, and for a job that an earlier agent began. */
  job: MigrationJob | null = null;
  /** A migration with multifd channels has begun. If another follows, that one did not succeed. */
  hasTriedChannels = false;
  /** Set by the domain's guest. */
  latch: Pick<Parking, 'isLatched' | 'isSaving' | 'admits'> | null = null;
  onThresholdExceeded: (event: ExceededThreshold) => void = () => {};
  #connection: LibvirtConnection | null = null;
  readonly #connectionWaiters: Completion<LibvirtConnection>[] = [];
  readonly #exitListeners = new Set<(error: DwcpError) => void>();
  #qmpCommandsInFlight = 0;
  #hasNotedOwnTaint = false;
  #callsInFlight = 0;
  #isWatchingLifecycle = false;
  #stateChangeCount = 0;
  #isFreezingOrFrozen = false;
  #isDetached = false;

  constructor(host: LibvirtDriverHost, reference: DomainReference) {
    this.host = host;
    this.reference = reference;
    this.id = { name: reference.name, uuid: reference.uuid };
    this.pid = reference.pid;
    this.memoryBytes = reference.memoryBytes;
    this.process = host.process(reference);
  }

  get record(): DomainRecord {
    return this.host.records.read(this.id.name) ?? this.id;
  }

  get isParked(): boolean {
    return this.process.storage.parkingRecord.read() !== null;
  }

  get isFreezingOrFrozen(): boolean {
    return this.#isFreezingOrFrozen;
  }

  get hasPendingCalls(): boolean {
    return this.#callsInFlight > 0;
  }

  /** Rises with whatever may have changed the domain's state. Null while events could be missed. */
  get stateChangeCount(): number | null {
    return this.#isWatchingLifecycle ? this.#stateChangeCount : null;
  }

  countStateChange(): void {
    this.#stateChangeCount += 1;
  }

  /** Throws when the disk is full. */
  updateRecord(changes: Partial<DomainRecord>): void {
    updateRecord(this.host, this.id, changes);
  }

  /** Makes a call outside any job, and connects first if libvirtd has restarted. Fails while the VM is parked. */
  ask<T>(
    request: (libvirt: LibvirtConnection, done: Completion<T>) => void,
    done: Completion<T>,
  ): void {
    if (this.#isRefusedByLatch(done)) return;
    this.#callsInFlight += 1;
    this.askPastLatch(request, (outcome) => {
      this.#callsInFlight -= 1;
      done(outcome);
    });
  }

  #isRefusedByLatch(done: Completion<never>): boolean {
    return this.latch?.isLatched === true && this.process.isAlive() && !this.latch.admits(done);
  }

  askPastLatch<T>(
    request: (libvirt: LibvirtConnection, done: Completion<T>) => void,
    done: Completion<T>,
  ): void {
    this.#connect((connected) => (connected.ok ? request(connected.value, done) : done(connected)));
  }

  /** Sends a QMP command. libvirtd would wait for a frozen QEMU, and keep the domain locked. */
  execute(command: string, args: QmpArguments, done: Completion<unknown>): void {
    if (this.#isFreezingOrFrozen) {
      const what = `"${this.id.name}" is frozen for switchover`;
      return this.host.later(() => done(failed(new DwcpError('ERR_DWCP_GUEST_STATE', what))));
    }
    this.#qmpCommandsInFlight += 1;
    this.ask(
      (libvirt, answered) => {
        if (!this.#hasNotedOwnTaint) this.host.noteOwnTaint?.(this.id);
        this.#hasNotedOwnTaint = true;
        libvirt.qmp(this.id, command, args, answered);
      },
      (outcome) => {
        this.#qmpCommandsInFlight -= 1;
        done(outcome);
      },
    );
  }

  freeze(done: Completion<void>): void {
    if (this.#isRefusedByLatch(done)) return;
    this.#isFreezingOrFrozen = true;
    this.run(this.#freeze(), done);
  }

  *#freeze(): Steps<void> {
    const { name } = this.id;
    for (let waitedMs = 0; this.#qmpCommandsInFlight > 0; waitedMs++) {
      if (waitedMs === QMP_DRAIN_TIMEOUT_MS)
        throw new DwcpError('ERR_DWCP_TIMEOUT', `the QEMU of "${name}" does not answer libvirtd`);
      yield* sleep(this.host.clock, 1);
    }
    if (!this.#isFreezingOrFrozen || this.#isDetached)
      throw new DwcpError('ERR_DWCP_CANCELLED', `the migration of "${name}" has ended`);
    const { keeper } = this.record;
    if (keeper === undefined || !this.host.process(keeper).isAlive()) {
      const what = `cannot freeze "${name}" for switchover: the process that keeps libvirt's job open has ended`;
      throw new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint: 'Migrate the VM again.' });
    }
    yield* call<void>((done) => this.process.freeze(done));
  }

  thaw(): void {
    if (this.latch?.isLatched) return;
    this.#isFreezingOrFrozen = false;
    this.process.thaw();
  }

  isFrozen(): boolean {
    return this.process.isFrozen();
  }

  throttle(throttle: Throttle, done: Completion<void>): void {
    if (!this.#isRefusedByLatch(done)) this.process.throttle(throttle, done);
  }

  liftThrottle(): void {
    this.process.liftThrottle();
  }

  guardIgnoreShared(): IgnoreSharedGuard | undefined {
    return this.host.guardIgnoreShared?.(this.reference);
  }

  kill(done: Completion<void>): void {
    this.process.kill(done);
  }

  /** libvirtd keeps QEMU's events to itself. */
  onEvent(): () => void {
    return () => {};
  }

  onExit(listener: (error: DwcpError) => void): () => void {
    this.#exitListeners.add(listener);
    return () => void this.#exitListeners.delete(listener);
  }

  /** Null while QEMU is alive. Otherwise also calls the exit listeners, once. */
  exitError(): DwcpError | null {
    if (this.process.isAlive()) return null;
    const { name } = this.id;
    const error = new DwcpError('ERR_DWCP_GUEST_FAILED', `the QEMU of "${name}" has exited`, {
      hint: `See /var/log/libvirt/qemu/${name}.log on its host.`,
    });
    const listeners = [...this.#exitListeners];
    this.#exitListeners.clear();
    for (const listener of listeners) listener(error);
    return error;
  }

  /** A short wait before libvirtd is asked again. Fails if QEMU is gone, or the agent stops. */
  wait(done: Completion<void>): void {
    const { clock } = this.host;
    clock.setTimer(clock.nowUs() + LIBVIRT_RETRY_DELAY_MS * 1000, () => {
      const error = this.#isDetached ? this.#detachedError() : this.exitError();
      done(error === null ? succeeded(undefined) : failed(error));
    });
  }

  run<T>(steps: Steps<T>, done: Completion<T>): void {
    runSteps(this.host.clock, steps, done);
  }

  get isDetached(): boolean {
    return this.#isDetached;
  }

  /** Closes the agent's connections. A keeper holds on to the job. */
  detach(): void {
    this.#isDetached = true;
    this.job?.connection.close();
    this.#connection?.close();
  }

  #connect(done: Completion<LibvirtConnection>): void {
    if (this.#isDetached) return this.host.later(() => done(failed(this.#detachedError())));
    if (this.#connection !== null) return done(succeeded(this.#connection));
    if (this.#connectionWaiters.push(done) === 1)
      this.host.daemon.connect((outcome) => this.#onConnected(outcome));
  }

  #onConnected(outcome: Outcome<LibvirtConnection>): void {
    if (outcome.ok) {
      this.#connection = outcome.value;
      outcome.value.onClose(() => {
        this.#connection = null;
        this.#isWatchingLifecycle = false;
      });
      if (this.#isDetached) outcome.value.close();
    }
    for (const done of this.#connectionWaiters.splice(0)) done(outcome);
    if (!outcome.ok) return;
    this.#watchLifecycle(outcome.value);
    outcome.value.watchThresholds(
      this.id,
      (event) => this.onThresholdExceeded(event),
      () => {},
    );
  }

  #watchLifecycle(libvirt: LibvirtConnection): void {
    const onEvent = (): void => this.countStateChange();
    libvirt.watchLifecycle(this.id, onEvent, (watching) => {
      if (this.#connection !== libvirt) return;
      this.#isWatchingLifecycle = watching.ok;
      this.countStateChange();
    });
  }

  #detachedError(): DwcpError {
    return new DwcpError('ERR_DWCP_CLOSED', `dwcp no longer manages "${this.id.name}"`);
  }
}
