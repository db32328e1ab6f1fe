/**
 * The source's end of moving a QEMU guest whose RAM is a shared file: our own engine keeps the file's twin equal, and
 * QEMU's stream carries its devices only. In this order, since any other loses writes:
 *
 *   [scan and protect, let devices' writes land, read]*  ->  QEMU stops its guest and waits  ->  last scan, last pages
 *     -> devices, loaded at the other host -> freeze
 */
import type {
  OutgoingMigration,
  OutgoingOptions,
  RoundReport,
  TransferProgress,
} from '../../../ports/hypervisor.ts';
import type { Carrier } from '../../../ports/qemu/carrier.ts';
import { pagesTransferId } from '../../../protocols/qemu/staging.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../util/errors.ts';
import { attempt, PageRounds } from '../../page-rounds.ts';
import { passThrough } from '../carrier.ts';
import type { LeavingQemu } from './shared-ram.ts';

export class DirectOutgoing implements OutgoingMigration {
  readonly #qemu: LeavingQemu;
  readonly #rounds: PageRounds;
  readonly #devices: Carrier;
  readonly #onFailure: (error: DwcpError) => void;
  /** Waits for QEMU to stand still before its devices go. */
  #stopping: Completion<void> | null = null;

  constructor(qemu: LeavingQemu, options: OutgoingOptions) {
    this.#qemu = qemu;
    this.#onFailure = options.onFailure;
    const { transferId, epoch, digestKey, link, profile } = options;
    const onFailure = (error: DwcpError): void => this.#stopped(error);
    this.#rounds = new PageRounds(
      { isPeerEmpty: options.endpoint['isEmpty'] === true, ...qemu.memory },
      { link, epoch, digestKey, profile, transferId: pagesTransferId(transferId), onFailure },
    );
    try {
      this.#devices = passThrough(
        {
          link,
          transferId,
          epoch,
          profile,
          onFailure,
          listenPath: qemu.devicesPath,
          onWritten: () => {},
        },
        (run) => qemu.memory.host.later(run),
      );
    } catch (error) {
      this.#rounds.close();
      throw error;
    }
    qemu.listen((error) => this.#stopped(error));
  }

  get holdKey(): Uint8Array {
    return this.#rounds.holdKey;
  }

  held(firstPage: number, hashes: Uint8Array, done: Completion<number>): void {
    this.#rounds.held(firstPage, hashes, done);
  }

  round(done: Completion<RoundReport>): void {
    this.#rounds.round(this.#unlessLost(done));
  }

  throttle(_percent: number, done: Completion<void>): void {
    const what = 'a guest whose memory goes past QEMU cannot be slowed down';
    this.#qemu.memory.host.later(() => done(failed(new DwcpError('ERR_DWCP_UNSUPPORTED', what))));
  }

  progress(): TransferProgress {
    const pages = this.#rounds.progress();
    return { ...pages, wireBytes: pages.wireBytes + this.#devices.counters().wireBytes };
  }

  stopAndCopy(done: Completion<RoundReport>): void {
    const qemu = this.#qemu;
    const then = <T>(step: (value: T) => void): Completion<T> => this.#unlessOver(done, step);
    const sendDevices = then<RoundReport>((report) =>
      qemu.sendDevices((sent) =>
        done(sent.ok ? succeeded({ ...report, isHeld: qemu.isHeld }) : sent),
      ),
    );
    const sendLastPages = then<void>(() => this.#rounds.lastRound(this.#unlessLost(sendDevices)));
    const stop = then<void>(() => {
      this.#stopping = sendLastPages;
      qemu.stop();
    });
    // An operator may have paused the guest during the rounds, or plugged a device in.
    qemu.checkUnchanged(stop);
  }

  /** The device state must be at the other host already: a frozen QEMU cannot send it. */
  fence(done: Completion<void>): void {
    this.#qemu.freeze(done);
  }

  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    this.#rounds.digests(firstPage, pageCount, done);
  }

  abort(done: Completion<void>): void {
    this.#close();
    this.#qemu.giveBack(done);
  }

  destroySource(done: Completion<void>): void {
    this.#close();
    this.#qemu.kill(done);
  }

  detach(): void {
    this.#close();
  }

  writeReturn(bytes: Uint8Array): void {
    if (!this.#rounds.isClosed) this.#devices.writeReturn(bytes);
  }

  /** A round that read a lost file has sent zeros in the place of the guest's memory. */
  #unlessLost(done: Completion<RoundReport>): Completion<RoundReport> {
    return (outcome) => {
      if (!this.#qemu.memory.region.isLost) return done(outcome);
      const what = `a RAM file of "${this.#qemu.memory.guestName}" was truncated, or its file system is full`;
      const hint = 'Check the size of mem-path, and the room there with df. The guest stays here.';
      done(failed(new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint })));
    };
  }

  /** Runs `step` after a success. A failure, an abort and a throw of `step` go to `done`. */
  #unlessOver<T>(done: Completion<never>, step: (value: T) => void): Completion<T> {
    return (outcome) => {
      const before = outcome.ok && this.#rounds.isClosed ? failed(this.#rounds.aborted()) : outcome;
      const begun = before.ok ? attempt(() => step(before.value)) : before;
      if (!begun.ok) this.#qemu.memory.host.later(() => done(begun));
    };
  }

  /** An error means that QEMU will not stop, or that the steps so far are void. */
  #stopped(error: DwcpError | null): void {
    const done = this.#stopping;
    this.#stopping = null;
    if (done !== null) done(error === null ? succeeded(undefined) : failed(error));
    else if (error !== null && !this.#rounds.isClosed) this.#onFailure(error);
  }

  #close(): void {
    if (this.#rounds.isClosed) return;
    const error = this.#rounds.aborted();
    this.#rounds.close();
    this.#stopped(error);
    this.#qemu.close();
    this.#devices.close();
  }
}
