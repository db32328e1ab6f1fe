/** Runs `WrittenBlocks` against a QEMU. A failure only leaves fewer writes known. */
import type { Clock } from '../../../ports/clock.ts';
import type { OpenImage } from '../../../ports/ownership/history.ts';
import type { HandoverStorageControl } from '../../../ports/storage-handover.ts';
import type {
  LastWrites,
  WriteThresholds,
  WriteWatch,
  WrittenFile,
} from '../../../ports/write-watch.ts';
import {
  DWCP_WRITE_THRESHOLD,
  WrittenBlocks,
} from '../../../protocols/vmm/handover/written-blocks.ts';
import { call, runSteps, type Steps, tryCall } from '../../../util/steps.ts';

const POLL_INTERVAL_US = 3_000_000;
/** So that a replica that lags by a moment lacks one of the sampled writes at the switchover. */
const MIGRATING_INTERVAL_US = 20_000;
/** Events are lost while the agent is not connected, so every such poll sets all thresholds. */
const POLLS_PER_RESET = 20;

interface WriteWatchDependencies {
  readonly thresholds: WriteThresholds;
  readonly thresholdsInMigration: WriteThresholds;
  readonly storage: HandoverStorageControl;
  readonly clock: Clock;
}

export class QemuWriteWatch implements WriteWatch {
  readonly #dependencies: WriteWatchDependencies;
  readonly #blocks = new WrittenBlocks();
  #images: readonly OpenImage[] = [];
  /** The images at the last description. Null if a new one is due anyway. */
  #describedImagesJson: string | null = null;
  #isMigrating = false;
  #isPolling = false;
  #pollCount = 0;
  #nextPollUs = 0;

  constructor(dependencies: WriteWatchDependencies) {
    this.#dependencies = dependencies;
    const { thresholds, clock } = dependencies;
    thresholds.onExceeded((event) => {
      this.#blocks.onExceeded(event);
      if (!this.#isMigrating) return;
      clock.setTimer(clock.nowUs() + MIGRATING_INTERVAL_US, () =>
        runSteps(clock, this.#setThresholds(), () => {}),
      );
    });
  }

  poll(images: readonly OpenImage[]): void {
    const { clock } = this.#dependencies;
    this.#images = images;
    if (this.#isPolling || images.length === 0 || clock.nowUs() < this.#nextPollUs) return;
    this.#isPolling = true;
    this.#nextPollUs = clock.nowUs() + POLL_INTERVAL_US;
    runSteps(clock, this.#poll(images), () => {
      this.#isPolling = false;
    });
  }

  onMigrationBegan(): void {
    this.#isMigrating = true;
    if (!this.#blocks.hasSharedFiles) return;
    this.#describedImagesJson = null;
    this.#nextPollUs = 0;
    this.poll(this.#images);
  }

  onMigrationEnded(): void {
    this.#isMigrating = false;
  }

  lastWritesTo(file: string): LastWrites {
    return this.#blocks.lastWritesTo(file);
  }

  get #thresholds(): WriteThresholds {
    const { thresholds, thresholdsInMigration } = this.#dependencies;
    return this.#isMigrating ? thresholdsInMigration : thresholds;
  }

  *#poll(images: readonly OpenImage[]): Steps<void> {
    const imagesJson = JSON.stringify(images);
    if (imagesJson !== this.#describedImagesJson || this.#blocks.needsDescriptions) {
      yield* call<void>((done) => this.#dependencies.storage.requireAnswers(done));
      const files = yield* call<readonly WrittenFile[]>((done) => this.#thresholds.describe(done));
      this.#blocks.onDescribed(files, images);
      this.#describedImagesJson = imagesJson;
    }
    this.#pollCount += 1;
    yield* this.#setThresholds(this.#pollCount % POLLS_PER_RESET === 0);
  }

  *#setThresholds(isUnsure = false): Steps<void> {
    for (const file of this.#blocks.takeUnwatchedFiles(isUnsure))
      yield* tryCall((done) => this.#thresholds.set(file, DWCP_WRITE_THRESHOLD, done));
  }
}
