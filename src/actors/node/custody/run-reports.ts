/**
 * Reports to the replicated log that this host runs a VM, and which disk images the VM writes to.
 * QEMU sends no event when a snapshot changes the images, so it is asked for them every second, and
 * also before the VM is stopped or released.
 */

import type { Ownership } from '../../../ports/group/ownership.ts';
import type { Guest } from '../../../ports/hypervisor.ts';
import type { OpenImage } from '../../../ports/ownership/history.ts';
import { firstAlignedTickUs } from '../../../util/aligned-ticks.ts';
import { type Outcome, succeeded } from '../../../util/errors.ts';
import type { ActorContext } from '../../host/system.ts';
import { migrationIdOfAttempt } from '../../ids.ts';
import type { NodeView } from '../../view/view.ts';
import type { VolumeRegistry } from '../../volumes/registry.ts';
import type { ManagedGuest } from '../managed-guest.ts';

type RunningGuest = Readonly<Pick<ManagedGuest, 'guest' | 'epoch' | 'pollStaggerUs'>>;

export type RunReportMessage =
  | {
      readonly type: 'imagesRead';
      readonly run: RunningGuest;
      readonly outcome: Outcome<readonly OpenImage[]>;
    }
  /**
   * An attempt to record the VM's disk images in the replicated log has ended. `text` is what was
   * reported, or null if the log did not answer.
   */
  | { readonly type: 'runReported'; readonly run: RunningGuest; readonly text: string | null }
  | { readonly type: 'flushLate'; readonly run: RunningGuest };

type Context = Pick<ActorContext<RunReportMessage>, 'completion' | 'effect' | 'nowUs' | 'setTimer'>;

/**
 * The reporting state of one VM. A check reads the VM's disk images and reports any change to the
 * log. Only one check per VM runs at a time, so that an older report cannot overwrite a newer one.
 */
interface ImageReportState {
  /** The callbacks that wait for the running check. Null while no check runs. */
  currentCheckCallbacks: (() => void)[] | null;
  /**
   * The callbacks that arrived while the VM's disk images were already being checked, and so wait
   * for the next check.
   */
  nextCheckCallbacks: (() => void)[];
  nextCheckUs: number;
  /** The last report of the VM's disk images that the replicated log acknowledged. */
  acknowledgedReport: string | null;
  /** The images that were last read. */
  images: readonly OpenImage[];
}

const IMAGE_POLL_INTERVAL_US = 1_000_000;
/**
 * The longest that stopping a VM waits for its disk images to be reported to the log, in case QEMU
 * hangs or the cluster has no quorum.
 */
const REPORT_FLUSH_TIMEOUT_US = 2_000_000;

/**
 * A run is reported only once its record is stored: after a crash, a data directory that lacks a
 * run which the log has would look like a restored one. A migrating VM is reported until its
 * switchover begins. After that its QEMU may be frozen, as a parked VM's is.
 */
function isReportable({ guest, isRecorded, migrationId }: ManagedGuest, view: NodeView): boolean {
  if (!isRecorded || guest.parking.isParked || guest.stopped) return false;
  if (migrationId === null || view.isHeld(migrationId)) return true;
  const phase = view.migrations.get(migrationIdOfAttempt(migrationId))?.phase;
  return phase === 'preflight' || phase === 'precopy';
}

export class VmRunReporter {
  readonly #host: string;
  readonly #ownership: Ownership;
  readonly #view: NodeView;
  readonly #volumes: VolumeRegistry | undefined;
  readonly #stateByGuest = new WeakMap<Guest, ImageReportState>();

  constructor(host: string, ownership: Ownership, view: NodeView, volumes?: VolumeRegistry) {
    this.#volumes = volumes;
    this.#host = host;
    this.#view = view;
    this.#ownership = ownership;
  }

  poll(run: ManagedGuest, context: Context): void {
    const isDue = context.nowUs() >= this.#reportStateOf(run).nextCheckUs;
    if (isDue && isReportable(run, this.#view)) this.#check(run, context);
  }

  /**
   * Reports the VM's current disk images to the replicated log, waiting at most
   * `REPORT_FLUSH_TIMEOUT_US`, and then calls `next`.
   */
  flush(run: ManagedGuest, next: () => void, context: Context): void {
    if (!run.guest.vmm || !isReportable(run, this.#view) || !this.#logAcceptsReports(run))
      return context.effect(next);
    const { currentCheckCallbacks, nextCheckCallbacks } = this.#reportStateOf(run);
    if (nextCheckCallbacks.push(next) === 1 && !currentCheckCallbacks?.length) {
      const timer = `flush ${run.guest.reference.name}`;
      context.setTimer(timer, context.nowUs() + REPORT_FLUSH_TIMEOUT_US, {
        type: 'flushLate',
        run,
      });
    }
    this.#check(run, context);
  }

  receive(message: RunReportMessage, context: Context): void {
    const { run } = message;
    const reportState = this.#reportStateOf(run);
    if (message.type === 'imagesRead' && message.outcome.ok) {
      reportState.images = message.outcome.value;
      context.effect(() => this.#volumes?.watchWrites(run.guest, reportState.images));
      const reportableImages = reportState.images.filter(({ isUnreported }) => !isUnreported);
      const text = JSON.stringify([run.epoch, reportableImages]);
      if (text !== reportState.acknowledgedReport)
        return this.#propose(run, reportableImages, text, context);
    }
    if (message.type === 'runReported') reportState.acknowledgedReport = message.text;
    for (const next of reportState.currentCheckCallbacks?.splice(0) ?? []) context.effect(next);
    if (message.type === 'flushLate') {
      for (const next of reportState.nextCheckCallbacks.splice(0)) context.effect(next);
      return;
    }
    reportState.currentCheckCallbacks = null;
    const { acknowledgedReport, images } = reportState;
    if (acknowledgedReport !== null)
      context.effect(() => this.#volumes?.refreshRecordIfDue(run.guest, images));
    if (reportState.nextCheckCallbacks.length > 0) this.#check(run, context);
  }

  /**
   * Whether the replicated log accepts reports of running VMs. It does only after the log entry
   * that upgrades the cluster to keep a history of each VM.
   */
  #logAcceptsReports({ guest }: RunningGuest): boolean {
    return this.#ownership.history(guest.reference.name) !== null;
  }

  #check({ guest, epoch, pollStaggerUs }: RunningGuest, context: Context): void {
    const run = { guest, epoch, pollStaggerUs };
    const reportState = this.#reportStateOf(run);
    if (reportState.currentCheckCallbacks !== null || !this.#logAcceptsReports(run)) return;
    reportState.currentCheckCallbacks = reportState.nextCheckCallbacks.splice(0);
    reportState.nextCheckUs = firstAlignedTickUs(
      context.nowUs(),
      IMAGE_POLL_INTERVAL_US,
      pollStaggerUs,
    );
    const read = context.completion<readonly OpenImage[]>((outcome) => {
      return { type: 'imagesRead', run, outcome };
    });
    context.effect(() => (guest.vmm ? guest.vmm.images(read) : read(succeeded([]))));
  }

  #propose(run: RunningGuest, images: readonly OpenImage[], text: string, context: Context): void {
    const vm = run.guest.reference.name;
    const report = { type: 'ran', vm, epoch: run.epoch, host: this.#host, images } as const;
    const answered = context.completion<unknown>(({ ok }) => {
      return { type: 'runReported', run, text: ok ? text : null };
    });
    context.effect(() => this.#ownership.propose([report], null, answered));
  }

  #reportStateOf({ guest }: RunningGuest): ImageReportState {
    const initialState = {
      currentCheckCallbacks: null,
      nextCheckCallbacks: [],
      nextCheckUs: 0,
      acknowledgedReport: null,
      images: [],
    };
    if (!this.#stateByGuest.has(guest)) this.#stateByGuest.set(guest, initialState);
    return this.#stateByGuest.get(guest) ?? initialState;
  }
}
