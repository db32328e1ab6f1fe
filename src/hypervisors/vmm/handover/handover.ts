/** Hands over the shared storage of a QEMU, whichever driver manages it. */
import type { Clock } from '../../../ports/clock.ts';
import type {
  HandoverStorageControl,
  StorageHandover,
  StorageHandoverParameters,
  StorageHandoverSteps,
} from '../../../ports/storage-handover.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import type { WriteThresholds } from '../../../ports/write-watch.ts';
import { NO_STORAGE_HANDOVER } from '../../../protocols/migration/source/types.ts';
import {
  planStorageHandover,
  type StorageHandoverPlan,
} from '../../../protocols/vmm/handover/plan.ts';
import { locksNotYetAcquired, requestRbdLocks } from '../../../protocols/vmm/handover/rbd.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { runSteps, type Steps, sleep, tryCall } from '../../../util/steps.ts';
import { qmpSequenceSteps } from '../run-qmp-sequence.ts';
import { qmpThresholds } from './qmp-thresholds.ts';
import { QemuWriteWatch } from './write-watch.ts';

const POLL_INTERVAL_MS = 5;
/** Shorter than the source's wait for word that the VM runs. */
const LOCK_ACQUIRE_TIMEOUT_US = 8_000_000;

export interface StorageHandoverDependencies {
  readonly vm: string;
  readonly monitor: Pick<QemuProcess, 'execute' | 'onEvent'>;
  readonly storage: HandoverStorageControl;
  readonly clock: Clock;
  /** Used instead of the monitor outside a migration. */
  readonly thresholds?: WriteThresholds;
}

export class QemuStorageHandover implements StorageHandover {
  readonly writes: QemuWriteWatch;
  steps: StorageHandoverSteps = NO_STORAGE_HANDOVER;
  warnings: readonly string[] = [];
  readonly #dependencies: StorageHandoverDependencies;
  #filesToFlush: readonly string[] = [];
  #runningFlushCount = 0;
  /** The kernel reports a failed write only once, so a later flush would seem to succeed. */
  #flushError: DwcpError | null = null;
  #staleCephClientExpiryUs = 0;

  constructor(dependencies: StorageHandoverDependencies) {
    this.#dependencies = dependencies;
    const { monitor, storage, clock } = dependencies;
    const thresholdsInMigration = qmpThresholds(monitor, (file) => storage.resolve(file));
    const { thresholds = thresholdsInMigration } = dependencies;
    this.writes = new QemuWriteWatch({ thresholds, thresholdsInMigration, storage, clock });
  }

  get mustAcquireLocks(): boolean {
    return this.#dependencies.storage.hasCephClient();
  }

  check(parameters: StorageHandoverParameters, done: Completion<void>): void {
    runSteps(this.#dependencies.clock, this.#check(parameters), done);
  }

  prepare(parameters: StorageHandoverParameters, done: Completion<void>): void {
    runSteps(this.#dependencies.clock, this.#prepare(parameters), done);
  }

  writeBack(): void {
    if (this.#runningFlushCount === 0) this.flush(() => {});
  }

  flush(done: Completion<void>): void {
    runSteps(this.#dependencies.clock, this.#flush(), done);
  }

  release(): void {
    this.#dependencies.storage.thawCephClientOnly((outcome) => {
      if (outcome.ok) return;
      const warning = `the source could not release its Ceph locks, so the guest's writes may wait for 30 s: ${outcome.error.message}`;
      this.warnings = [...this.warnings, warning];
    });
  }

  unlockImages(): void {
    this.#dependencies.monitor.execute('blockdev-set-active', { active: false }, () => {});
  }

  acquireLocks(done: Completion<void>): void {
    runSteps(this.#dependencies.clock, this.#acquireRbdLocks(), done);
  }

  onMigrationEnded(): void {
    this.writes.onMigrationEnded();
    const { clock, storage } = this.#dependencies;
    this.#staleCephClientExpiryUs = clock.nowUs() + storage.cephStaleClientMs * 1000;
  }

  *#plan({ launch, allowPostcopy }: StorageHandoverParameters): Steps<StorageHandoverPlan> {
    const { vm, monitor, storage } = this.#dependencies;
    const { copied } = launch.disks;
    const plan = planStorageHandover({
      vm,
      copiedFiles: copied.map(({ file }) => file),
      mayPostcopy: allowPostcopy === true,
      resolve: (file) => storage.resolve(file),
    });
    return yield* qmpSequenceSteps(monitor, plan);
  }

  *#check(parameters: StorageHandoverParameters): Steps<void> {
    this.warnings = (yield* this.#plan(parameters)).warnings;
  }

  *#prepare(parameters: StorageHandoverParameters): Steps<void> {
    const { files, warnings, ...steps } = yield* this.#plan(parameters);
    // A duration, because the migration's clock has another origin.
    const staleClientRemainingUs = steps.releases
      ? Math.max(0, this.#staleCephClientExpiryUs - this.#dependencies.clock.nowUs())
      : 0;
    this.steps = { ...steps, slowForUs: staleClientRemainingUs };
    this.warnings = warnings;
    this.#filesToFlush = files;
    this.#flushError = null;
    this.writes.onMigrationBegan();
    if (steps.flushes) yield* this.#flush();
  }

  /** Also awaits earlier flushes, because one of them may be the one that gets an error. */
  *#flush(): Steps<void> {
    const { storage, clock } = this.#dependencies;
    this.#runningFlushCount += 1;
    const flushOutcome = yield* tryCall<void>((done) => storage.flush(this.#filesToFlush, done));
    this.#runningFlushCount -= 1;
    if (!flushOutcome.ok) this.#flushError ??= flushOutcome.error;
    while (this.#runningFlushCount > 0) yield* sleep(clock, POLL_INTERVAL_MS);
    if (this.#flushError !== null) throw this.#flushError;
  }

  *#acquireRbdLocks(): Steps<void> {
    const { vm, monitor, clock } = this.#dependencies;
    const deadlineUs = clock.nowUs() + LOCK_ACQUIRE_TIMEOUT_US;
    let pendingLocks = yield* qmpSequenceSteps(monitor, requestRbdLocks());
    while (pendingLocks.length > 0 && clock.nowUs() < deadlineUs) {
      yield* sleep(clock, POLL_INTERVAL_MS);
      pendingLocks = yield* qmpSequenceSteps(monitor, locksNotYetAcquired(pendingLocks));
    }
    this.onMigrationEnded();
    if (pendingLocks.length === 0) return;
    const what = `"${vm}" cannot write to ${pendingLocks.map(({ image }) => image).join(', ')} yet: the source has not released Ceph's lock, which expires after about 30 s`;
    throw new DwcpError('ERR_DWCP_TIMEOUT', what);
  }
}
