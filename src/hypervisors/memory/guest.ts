/**
 * A running "memory guest", dwcp's built-in test VM: a process that runs a workload in its own
 * memory, and that survives a restart of the agent.
 */
import type {
  Guest,
  GuestDescription,
  GuestReference,
  GuestState,
  IncomingGuest,
  IncomingOptions,
  OutgoingMigration,
  OutgoingOptions,
  PreflightOptions,
  WorkloadReport,
} from '../../ports/hypervisor.ts';
import type { MemoryProcess } from '../../ports/memory-process.ts';
import { EMPTY_LAUNCH } from '../../ports/vmm/launch-data.ts';
import { type Completion, DwcpError, succeeded } from '../../util/errors.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { attempt } from '../../util/steps.ts';
import { Parking } from '../process/parking.ts';
import { MemoryIncoming } from './incoming.ts';
import { MemoryOutgoing } from './outgoing.ts';
import { memoryParkingSteps } from './parking.ts';

export class MemoryGuest implements Guest {
  readonly reference: GuestReference;
  readonly description: GuestDescription;
  readonly parking: Parking;
  readonly #process: MemoryProcess;
  #onExit: (error: DwcpError | null) => void = () => {};
  #isKilled = false;
  #hasExited = false;
  readonly #detachCleanUps: (() => void)[] = [];

  constructor(process: MemoryProcess) {
    const { reference } = process;
    this.reference = reference;
    this.#process = process;
    this.description = {
      kind: 'memory',
      name: reference.name,
      memoryBytes: process.sizeBytes,
      pageBytes: PAGE_BYTES,
      machine: { architecture: process.architecture },
      launch: EMPTY_LAUNCH,
    };
    const steps = memoryParkingSteps(process, (done) => this.#resume(done));
    this.parking = new Parking(reference.name, steps, (run) => process.host.later(run));
    process.onProcessExit(() => this.#handleExit());
  }

  onExit(listener: (error: DwcpError | null) => void): void {
    this.#onExit = listener;
    // An incoming guest's process may exit before this listener is registered.
    if (this.#hasExited) this.#handleExit();
  }

  /** Registers a clean-up for `detach`, such as unmapping the guest's memory. */
  onDetach(cleanUp: () => void): void {
    this.#detachCleanUps.push(cleanUp);
  }

  state(done: Completion<GuestState>): void {
    if (this.#process.isFrozen()) return this.#answer(done, 'fenced');
    this.#process.isRunning((outcome) => {
      done(outcome.ok ? succeeded(outcome.value ? 'running' : 'paused') : outcome);
    });
  }

  workload(done: Completion<WorkloadReport | null>): void {
    if (this.#process.isFrozen()) this.#answer(done, null);
    else this.#process.report(done);
  }

  /** Pauses the workload between two operations. The process keeps answering commands. */
  pause(done: Completion<void>): void {
    this.#process.command('pause', done);
  }

  /** Always succeeds, because this built-in test VM has nothing that ties it to its host. */
  preflight(_options: PreflightOptions, done: Completion<void>): void {
    this.#answer(done, undefined);
  }

  unfreeze(done: Completion<void>): void {
    this.parking.resume((resumed) => this.#resume(resumed), done);
  }

  /** A timeout is no failure: a guest that is starved of CPU reads the command later, and resumes. */
  #resume(done: Completion<void>): void {
    const answered: Completion<unknown> = (outcome) => {
      if (outcome.ok) return done(succeeded(undefined));
      // The guest answers commands in order, so a reply to `isRunning` shows that it has resumed.
      if (outcome.error.code === 'ERR_DWCP_TIMEOUT') return this.#process.isRunning(answered);
      done(outcome);
    };
    this.#process.thaw();
    this.#process.command('resume', answered);
  }

  openOutgoing(options: OutgoingOptions, done: Completion<OutgoingMigration>): void {
    this.#open(() => new MemoryOutgoing(this, this.#process, options), done);
  }

  /** Starts receiving into this empty guest. If that fails, the guest is killed. */
  openIncoming(options: IncomingOptions, done: Completion<IncomingGuest>): void {
    this.resumeIncoming(options, (opened) => {
      if (!opened.ok) this.kill(() => {});
      done(opened);
    });
  }

  resumeIncoming(options: IncomingOptions, done: Completion<IncomingGuest>): void {
    this.#open(() => new MemoryIncoming(this, this.#process, options), done);
  }

  kill(done: Completion<void>): void {
    this.#isKilled = true;
    this.#process.kill((outcome) => {
      this.detach();
      done(outcome);
    });
  }

  detach(): void {
    this.#process.disconnect();
    for (const cleanUp of this.#detachCleanUps.splice(0)) cleanUp();
  }

  #answer<T>(done: Completion<T>, value: T): void {
    this.#process.host.later(() => done(succeeded(value)));
  }

  #open<T>(open: () => T, done: Completion<T>): void {
    const opened = attempt(open);
    this.#process.host.later(() => done(opened));
  }

  #handleExit(): void {
    const wasKilled = this.#isKilled;
    this.#hasExited = true;
    this.detach();
    this.#onExit(
      wasKilled
        ? null
        : new DwcpError(
            'ERR_DWCP_GUEST_FAILED',
            `the process of "${this.reference.name}" is gone`,
            { hint: 'Check the kernel log for an out-of-memory kill, then start the VM again.' },
          ),
    );
  }
}
