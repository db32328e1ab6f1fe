/**
 * The destination side of a QEMU migration. Runs the `Arrival` state machine and performs its
 * effects.
 */

import type { Clock } from '../../../ports/clock.ts';
import type {
  Guest,
  GuestReference,
  IncomingEndpoint,
  IncomingOptions,
  ReceivedPages,
  VmmIncoming,
} from '../../../ports/hypervisor.ts';
import type { Digests } from '../../../ports/memory.ts';
import type { DestinationSlot, IncomingQemu, QemuLauncher } from '../../../ports/qemu/launch.ts';
import type { ByteReceiveEvent } from '../../../ports/transport.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import type { MigrationWarnings } from '../../../ports/warnings.ts';
import { Arrival } from '../../../protocols/qemu/destination/arrival.ts';
import type {
  ArrivalEffect,
  ArrivalEnding,
  ArrivalFailure,
  ArrivalInput,
  ArrivalTag,
} from '../../../protocols/qemu/destination/arrival-types.ts';
import type {
  DataPathOptions,
  DestinationDataPath,
} from '../../../protocols/qemu/destination/data-path.ts';
import { assert } from '../../../util/assert.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../../util/errors.ts';
import { attempt } from '../../../util/steps.ts';
import { StateMachineRunner } from '../../vmm/machine-runner.ts';
import { startDestination, type WaitingQemu } from './start.ts';
import { IncomingTransfers } from './transfers.ts';

export interface IncomingDependencies {
  readonly clock: Clock;
  readonly launcher: Pick<QemuLauncher, 'defer'>;
  /** The RAM and run directory reserved for the incoming VM. Closed when the migration ends. */
  readonly slot: DestinationSlot;
  readonly dataPathOptions: DataPathOptions;
  /** Null to receive pages at once on the direct path. The caller must then call `start`. */
  readonly qemu: WaitingQemu | null;
  readonly options: IncomingOptions;
}

const DIRECT_DATA_PATH: DestinationDataPath = { kind: 'direct', reason: null };

export class QemuIncoming implements IncomingQemu {
  readonly vmm: VmmIncoming = this;
  readonly pages: ReceivedPages = this;
  readonly endpoint: IncomingEndpoint;
  readonly keepsPages: boolean;
  readonly #dependencies: IncomingDependencies;
  readonly #transfers: IncomingTransfers;
  readonly #runner: StateMachineRunner<ArrivalTag, ArrivalInput, ArrivalEffect>;
  #currentQemu: WaitingQemu | null;
  #onLoaded: Completion<void> = () => {};
  #isLoadRequested = false;
  /** The answer to a load that has succeeded, while the network hook still runs. */
  #deferredLoadCompletion: (() => void) | null = null;
  #onResumed: Completion<Guest> = () => {};
  readonly #callbacksByEnding: Record<ArrivalEnding, (() => void)[]> = {
    arrivePaused: [],
    suspend: [],
    discard: [],
    detach: [],
  };
  /** The last output of a QEMU that died. Saved here because its replacement overwrites the log. */
  #deadQemuOutput: string | null = null;

  /** Throws when the link is closed or the RAM cannot be mapped. */
  constructor(dependencies: IncomingDependencies) {
    const { clock, slot, qemu, options } = dependencies;
    const path = qemu?.path ?? DIRECT_DATA_PATH;
    const isDirect = path.kind === 'direct';
    this.#dependencies = dependencies;
    this.#currentQemu = qemu;
    this.keepsPages = isDirect && slot.keepsRamOnQemuExit;
    const arrival = new Arrival({
      isDirect,
      ramOutlivesQemu: this.keepsPages,
      isStarting: qemu === null,
    });
    this.#runner = new StateMachineRunner<ArrivalTag, ArrivalInput, ArrivalEffect>({
      machine: {
        step: (input) =>
          arrival.step(input.type === 'exited' ? this.#inputForLostQemu('exited') : input),
      },
      process: qemu?.guest.process ?? null,
      clock,
      perform: (effect) => this.#perform(effect),
    });
    this.#transfers = new IncomingTransfers({
      slot,
      path,
      incoming: options,
      qemuSocketPath: qemu?.streamPath ?? null,
      onEvent: (event) => this.#onReceiveEvent(event),
      onLost: () => this.#runner.send(this.#inputForLostQemu('droppedStream')),
    });
    this.endpoint = this.#transfers.endpoint;
    if (qemu !== null) this.#runner.listen();
  }

  /** Starts the first QEMU, on RAM in which pages are already arriving. */
  start(): void {
    this.#launch(DIRECT_DATA_PATH);
  }

  get #qemu(): WaitingQemu {
    assert(this.#currentQemu !== null, 'the destination QEMU has started');
    return this.#currentQemu;
  }

  get process(): QemuProcess {
    return this.#qemu.guest.process;
  }

  get warnings(): MigrationWarnings | null {
    return this.#dependencies.slot.warnings ?? null;
  }

  get reference(): GuestReference {
    return this.#qemu.guest.reference;
  }

  recheckAdmission(done: Completion<void>): void {
    if (this.#currentQemu?.recheckResources) this.#currentQemu.recheckResources(done);
    else this.#answer(done, succeeded(undefined));
  }

  loaded(done: Completion<void>): void {
    this.#onLoaded = done;
    this.#isLoadRequested = true;
    this.#runner.send({ type: 'load' });
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    this.#transfers.digests(firstPage, pageCount, (digests) => this.#answer(done, digests));
  }

  hashReceived(
    firstPage: number,
    pageCount: number,
    key: Uint8Array,
    done: Completion<Uint8Array>,
  ): void {
    const hashes = attempt(() => this.#transfers.hashReceived(firstPage, pageCount, key));
    this.#answer(done, hashes);
  }

  resume(done: Completion<Guest>): void {
    this.#onResumed = done;
    const resume = (): void => this.#runner.send({ type: 'resume' });
    const guest = this.#currentQemu?.guest;
    if (guest !== undefined && this.#isLoadRequested) return guest.beforeResume(resume);
    // Post-copy cannot wait: `Arrival` knows it by a resume that comes before the load request.
    guest?.beforeResume(() => {});
    resume();
  }

  arrivePaused(done: Completion<Guest>): void {
    this.#end('arrivePaused', () => this.#qemu.guest.arrivePaused(done));
  }

  lendPages(): void {
    this.#transfers.lendPages();
  }

  suspend(done: Completion<Guest>): void {
    this.#end('suspend', () => {
      const guest = this.#currentQemu?.guest;
      this.#answer(done, guest ? succeeded(guest) : failed(this.#errorOf('did not start')));
    });
  }

  detach(): void {
    this.#end('detach', () => this.#currentQemu?.guest.detach());
  }

  discard(done: Completion<void>): void {
    this.#end('discard', () => {
      if (this.#currentQemu === null) this.#dependencies.slot.destroy(done);
      else this.#currentQemu.guest.kill(done);
    });
  }

  #end(ending: ArrivalEnding, finish: () => void): void {
    this.#runDeferredLoadCompletion();
    this.#callbacksByEnding[ending].push(finish);
    this.#runner.send({ type: 'end', how: ending });
  }

  get #canFeedReplacementQemu(): boolean {
    return this.#transfers.feeder.canFeedReplacement;
  }

  #inputForLostQemu(type: 'exited' | 'droppedStream'): ArrivalInput {
    const { canFeedReplacement, hasBegun = false } = this.#transfers.feeder;
    return { type, canFeedReplacement, hasStreamBegun: hasBegun };
  }

  #onReceiveEvent(event: ByteReceiveEvent): void {
    if (event.type === 'connected') return;
    if (event.type === 'return') this.#runner.send({ type: 'returned', bytes: event.bytes });
    else
      this.#runner.send({
        type: 'streamEnded',
        event,
        canFeedReplacement: this.#canFeedReplacementQemu,
      });
  }

  #perform(effect: ArrivalEffect): void {
    const { options, slot } = this.#dependencies;
    switch (effect.type) {
      case 'sendReturn':
        return this.#transfers.feeder.sendToSource(effect.bytes);
      case 'revoke':
        return this.#transfers.finishReceiving((outcome) =>
          this.#runner.send({ type: 'revoked', outcome }),
        );
      case 'settle':
        return this.#qemu.guest.recordImagesAsCurrent((outcome) =>
          this.#runner.send({ type: 'settled', outcome }),
        );
      case 'relaunch':
        return this.#relaunch();
      case 'reconnect':
        return this.#reconnect();
      case 'checkAlive':
        return void this.process.exitError();
      case 'keepDigests':
        return this.#transfers.savePageDigests();
      case 'closeTransfers':
        this.#runner.stopListeningToQemu();
        return this.#transfers.close();
      case 'closeRam':
        return slot.close();
      case 'reportStarted':
        return options.onStarted?.(this.reference);
      case 'reportReplaced':
        options.onReplaced?.(this.reference, this.#errorOf(effect.failure).message);
        this.#deadQemuOutput = null;
        return;
      case 'reportFailure':
        return options.onFailure(this.#errorOf(effect.failure));
      case 'answerLoad':
        return this.#completeLoadRequest(effect.failure);
      case 'answerResume':
        return this.#answer(this.#onResumed, this.#outcomeOf(effect.failure, this.#qemu.guest));
      case 'finish':
        for (const finish of this.#callbacksByEnding[effect.how].splice(0)) finish();
    }
  }

  /** Waits for the network hook, because the source hears no remark after the VM has resumed. */
  #completeLoadRequest(failure: ArrivalFailure | null): void {
    const [done, outcome] = [this.#onLoaded, this.#outcomeOf(failure, undefined)];
    if (!outcome.ok || !this.#currentQemu?.awaitNetworkHook) return this.#answer(done, outcome);
    this.#deferredLoadCompletion = () => this.#answer(done, outcome);
    this.#currentQemu.awaitNetworkHook(() => this.#runDeferredLoadCompletion());
  }

  #runDeferredLoadCompletion(): void {
    this.#deferredLoadCompletion?.();
    this.#deferredLoadCompletion = null;
  }

  #relaunch(): void {
    this.#deadQemuOutput ??= this.process.logTail();
    // The old QEMU's exit may be reported late, and must not count as a second death.
    this.#runner.stopListeningToQemu();
    this.#qemu.guest.detach();
    this.#launch(this.#qemu.path);
  }

  #launch(agreedPath: DestinationDataPath): void {
    const { slot, dataPathOptions } = this.#dependencies;
    const isFirstQemu = this.#currentQemu === null;
    startDestination({ slot, dataPathOptions, agreedPath, isFirst: isFirstQemu }, (outcome) => {
      if (outcome.ok) this.#currentQemu = outcome.value;
      this.#runner.send({
        type: 'relaunched',
        outcome,
        canFeedReplacement: this.#canFeedReplacementQemu,
      });
    });
  }

  #reconnect(): void {
    const outcome = attempt(() => {
      this.#transfers.feeder.replace(this.#qemu.streamPath);
      this.#runner.listen(this.process);
    });
    this.#runner.send({ type: 'reconnected', outcome });
  }

  #answer<T>(done: Completion<T>, outcome: Outcome<T>): void {
    this.#dependencies.launcher.defer(() => done(outcome));
  }

  #outcomeOf<T>(failure: ArrivalFailure | null, value: T): Outcome<T> {
    return failure === null ? succeeded(value) : failed(this.#errorOf(failure));
  }

  #errorOf(failure: ArrivalFailure): DwcpError {
    if (typeof failure !== 'string') return failure;
    const output = this.#deadQemuOutput ?? this.#currentQemu?.guest.process.logTail() ?? '';
    const what = `the destination QEMU ${failure}${output === '' ? '' : `: ${output}`}`;
    return new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
      hint: 'Check that both hosts have a compatible QEMU version and the devices that the VM uses.',
    });
  }
}
