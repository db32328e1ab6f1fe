/**
 * The destination's end of a QEMU move: an empty twin that loads the stream. The twin's final "loaded" on the return
 * path is withheld from the source. Pages are kept outside the twin, so a twin that dies is restarted and fed again.
 * The source then sees only more pages to load.
 *
 * The file is long because every method of `IncomingGuest` must reckon with a twin that is being replaced.
 */
import type {
  Guest,
  GuestReference,
  IncomingEndpoint,
  IncomingGuest,
  IncomingOptions,
} from '../../ports/hypervisor.ts';
import type { QmpEvent } from '../../ports/qemu/process.ts';
import type { ByteReceiveEvent, ByteReceiver } from '../../ports/transport.ts';
import { ReturnPath } from '../../protocols/qemu/return-path.ts';
import { stagingBytes } from '../../protocols/qemu/staging.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { complete, guestError, promised } from '../../util/promised.ts';
import { attempt } from '../page-rounds.ts';
import { WINDOW_BYTES } from './carrier.ts';
import type { LandedDigests } from './digests/landed-digests.ts';
import { openRamDigests, type RamDigests } from './digests/ram-digests.ts';
import { ArrivingMemory } from './direct/arriving.ts';
import type { OwnRam } from './direct/own-ram.ts';
import { type RamFile, twinRam } from './direct/ram-files.ts';
import { isTouchedBy } from './direct/touched-pages.ts';
import { KeptDisks } from './disks/kept-disks.ts';
import type { QemuGuest } from './guest.ts';
import { asSaid } from './launch.ts';
import { PAGE_BYTES } from './memory.ts';
import { announce, queryMigration } from './migrate.ts';
import type { Qmp } from './qmp.ts';
import { QemuFeeder } from './stream/feeder.ts';

/** A twin that is fed again costs a load of all memory. A twin on kept RAM costs only its start. */
const REPLACEMENTS_MAX = { fed: 3, onKeptRam: 16 };

export interface WaitingQemu {
  readonly guest: QemuGuest;
  readonly qmp: Qmp;
  /** Where the QEMU waits for its migration. */
  readonly qemuPath: string;
  /** The RAM files for the direct road. Null when all memory comes in QEMU's stream. */
  readonly ram: readonly RamFile[] | null;
}

export interface IncomingParts {
  readonly waiting: WaitingQemu;
  /** Kills the current twin and starts a replacement. */
  readonly waitAgain: () => Promise<WaitingQemu>;
  /** There is room to stage the guest's memory outside of QEMU. */
  readonly byPages: boolean;
  /** The RAM that the twin and all its replacements inherit. `QemuIncoming` closes the RAM. */
  readonly ram: OwnRam;
  readonly options: IncomingOptions;
}

export class QemuIncoming implements IncomingGuest {
  readonly endpoint: IncomingEndpoint;
  readonly keepsPages: boolean;
  #guest: QemuGuest;
  #qmp: Qmp;
  #files: readonly RamFile[];
  readonly #waitAgain: () => Promise<WaitingQemu>;
  readonly #options: IncomingOptions;
  /** Null on the direct path. */
  readonly #feeder: QemuFeeder | null;
  /** The twin's RAM on the direct road, else null. */
  readonly #arriving: ArrivingMemory | null;
  readonly #ram: OwnRam;
  readonly #keptDisks: KeptDisks;
  /** Null when the feeder receives the stream. */
  #receiver: ByteReceiver | null;
  readonly #returnPath = new ReturnPath();
  #memory: RamDigests | null = null;
  /** The digests of landed pages, kept because a running guest changes its memory. */
  #landed: LandedDigests | null = null;
  #isResumed = false;
  #saidLoaded = false;
  #isCompleted = false;
  #waiting: Completion<void> | null = null;
  #isOver = false;
  /** Post-copy: the guest was let run before all of its memory was here. */
  #isEarly = false;
  #running: Completion<void> | null = null;
  #replacements = 0;
  /** Never rejects. */
  #replacing: Promise<void> | null = null;

  constructor({ waiting, waitAgain, byPages, ram, options }: IncomingParts) {
    const { guest, qmp, qemuPath } = waiting;
    this.#guest = guest;
    this.#qmp = qmp;
    this.#files = waiting.ram ?? [];
    this.#waitAgain = waitAgain;
    this.#options = options;
    this.#ram = ram;
    const onEvent = (event: ByteReceiveEvent): void => this.#carried(event);
    const onLost = (): void => this.#died();
    const files = (): readonly RamFile[] => this.#files;
    const isTouchedByQemu = (page: number): boolean =>
      isTouchedBy(this.reference.pid, this.#files, page);
    this.#arriving =
      waiting.ram === null
        ? null
        : new ArrivingMemory({ ...twinRam(files), isTouchedByQemu }, options);
    // A source of an older release names its last pages by CRC, which cannot show that they have landed.
    const mayStage = byPages && options.digestKey !== null;
    this.keepsPages = this.#arriving !== null && ram.isKept;
    this.#keptDisks = KeptDisks.offer(options);
    this.endpoint = {
      keptDisks: this.#keptDisks.secrets,
      ...(ram.isTakenOver && this.#arriving?.wasEmpty === false ? { holdsPages: true } : {}),
      ...(this.#arriving === null ? {} : { memory: 'direct', isEmpty: this.#arriving.wasEmpty }),
      ...(mayStage ? { stagingBytes: stagingBytes(guest.description.memoryBytes) } : {}),
    };
    try {
      this.#feeder =
        this.#arriving === null
          ? new QemuFeeder({ incoming: options, mayStage, qemuPath, onEvent, onLost })
          : null;
      this.#receiver = this.#feeder === null ? this.#receive(qemuPath) : null;
    } catch (error) {
      this.#close();
      throw error;
    }
    this.#listen(guest);
  }

  /** The connection to the current twin. A replacement has a new connection. */
  get qmp(): Qmp {
    return this.#qmp;
  }

  get reference(): GuestReference {
    return this.#guest.reference;
  }

  #listen(guest: QemuGuest): void {
    guest.onEvent((event) => this.#happened(event));
    guest.onExit(() => this.#died());
  }

  /** Pipes the devices of a direct migration into QEMU. */
  #receive(connectPath: string): ByteReceiver {
    const { link, transferId, epoch } = this.#options;
    const receiver: ByteReceiver = link.receiveBytes(
      { transferId, epoch, connectPath, windowBytes: WINDOW_BYTES },
      (event) => {
        // Events from the receiver of a replaced twin are stale.
        if (this.#receiver === receiver) this.#carried(event);
      },
    );
    return receiver;
  }

  /** Waits for both of QEMU's signals: the withheld "loaded" on the return path, and the QMP event. */
  loaded(done: Completion<void>): void {
    this.#waiting = done;
    try {
      this.#arriving?.revoke();
    } catch (error) {
      return this.#failed(guestError(error));
    }
    this.#maybeLoaded();
  }

  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    complete(async () => {
      if (this.#isResumed) return this.#landedDigests(firstPage, pageCount);
      if (this.#arriving !== null) return this.#arriving.digests(firstPage, pageCount);
      const fed = this.#feeder?.fedDigests() ?? null;
      if (fed !== null) return fed(firstPage, pageCount);
      // The stream was not understood, so only QEMU's memory can tell what arrived.
      this.#memory ??= openRamDigests(this.reference.pid, this.#guest.description.memoryBytes);
      return this.#memory.read(firstPage, pageCount, this.#options.digestKey);
    }, done);
  }

  held(firstPage: number, pageCount: number, key: Uint8Array, done: Completion<Uint8Array>): void {
    complete(async () => {
      if (this.#arriving !== null) return this.#arriving.held(firstPage, pageCount, key);
      throw new DwcpError('ERR_DWCP_PROTOCOL', 'a QEMU that loads a stream holds no pages');
    }, done);
  }

  suspend(done: Completion<Guest>): void {
    this.#close();
    complete(async () => {
      await this.#replacing;
      return this.#guest;
    }, done);
  }

  resume(done: Completion<Guest>): void {
    complete(async () => {
      if (this.#saidLoaded && this.#isCompleted) {
        // The RESUME event precedes the answer to `cont`, by a long time on a busy host.
        const continued = this.#guest.insist((qmp) => qmp.ask('cont'));
        // A stream that breaks now says nothing about the guest, so only the answer may fail the resume.
        await Promise.race([continued, this.#whenRunning().catch(() => continued)]);
        this.#running = null;
        this.#keepLanded();
        this.#close();
      } else {
        await this.#runEarly();
        this.#maybeLoaded();
      }
      // The guest runs. A failed resume would invite an operator to wake the source's copy as well.
      const settled = attempt(() => this.#guest.settle());
      if (!settled.ok) this.#options.onFailure(settled.error);
      announce(this.#qmp);
      return this.#guest;
    }, done);
  }

  arriveHeld(done: Completion<Guest>): void {
    this.#keepLanded();
    this.#close();
    this.#guest.arriveHeld(done);
  }

  /**
   * Starts the guest for post-copy. QEMU remembers an early `cont` and runs once the device state has arrived. The
   * return path is no longer withheld, because the guest cannot go back to the source.
   */
  async #runEarly(): Promise<void> {
    const isRunning = this.#whenRunning();
    // A rejection before the `await` below must not count as unhandled.
    isRunning.catch(() => {});
    this.#isEarly = true;
    await this.#guest.insist((qmp) => qmp.ask('cont'));
    const withheld = this.#returnPath.letGo();
    if (withheld.byteLength > 0) this.#options.onReturn(withheld);
    await isRunning;
  }

  #whenRunning(): Promise<void> {
    return promised<void>((done) => {
      this.#running = done;
    });
  }

  #keepLanded(): void {
    this.#isResumed = true;
    if (this.#options.verify !== 'after') return;
    this.#landed = this.#arriving?.landedDigests() ?? this.#feeder?.fedDigests() ?? null;
  }

  #landedDigests(firstPage: number, pageCount: number): Uint8Array {
    const landed = this.#landed;
    if (landed === null) {
      const what = "dwcp could not read the pages in QEMU's migration stream";
      throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
        hint: 'The guest runs here; only the comparison is missing. --verify strict compares before.',
      });
    }
    const { memoryBytes } = this.#options.description;
    if (firstPage + pageCount >= memoryBytes / PAGE_BYTES) this.#landed = null;
    return landed(firstPage, pageCount);
  }

  detach(): void {
    this.#close();
    // A twin that is being replaced has its connection later.
    void Promise.resolve(this.#replacing).then(() => this.#guest.detach());
  }

  discard(done: Completion<void>): void {
    const waiting = this.#waiting;
    this.#waiting = null;
    if (waiting !== null) {
      const error = new DwcpError('ERR_DWCP_CANCELLED', 'the incoming guest was discarded');
      setImmediate(() => waiting(failed(error)));
    }
    this.#close();
    complete(async () => {
      // A replacement still in progress would otherwise leave an orphan QEMU.
      await this.#replacing;
      await promised<void>((killed) => this.#guest.kill(killed));
    }, done);
  }

  #carried(event: ByteReceiveEvent): void {
    if (this.#isOver) return;
    const isLink = event.type === 'failed' && event.error.code === 'ERR_DWCP_PEER_UNREACHABLE';
    const isEnd = event.type === 'closed' || (event.type === 'failed' && !isLink);
    // A dying twin's stream ends before its exit is noticed.
    if (isEnd && this.#arriving !== null && this.#isRepeatable) return this.#died();
    if (event.type === 'failed') {
      return this.#failed(isLink ? event.error : this.#refused(`failed (${event.error.message})`));
    }
    if (event.type === 'closed' && !this.#saidLoaded) {
      return this.#failed(this.#refused('closed the stream before the guest was loaded'));
    }
    if (event.type !== 'return') return;
    try {
      const step = this.#returnPath.push(event.bytes);
      if (step.forward.byteLength > 0) {
        if (this.#feeder === null) this.#options.onReturn(step.forward);
        else this.#feeder.say(step.forward);
      }
      if (step.failure !== null) return this.#failed(this.#refused(`ended with ${step.failure}`));
      this.#saidLoaded = step.loaded;
      this.#maybeLoaded();
    } catch (error) {
      if (!(error instanceof DwcpError)) throw error;
      this.#failed(error);
    }
  }

  #happened(event: QmpEvent): void {
    if (this.#isOver) return;
    if (event.name === 'RESUME') this.#runs(succeeded(undefined));
    if (event.name !== 'MIGRATION') return;
    const status = event.data['status'];
    if (status === 'failed') return void this.#loadFailed();
    if (status === 'postcopy-paused') return this.#failed(this.#refused('lost the stream'));
    if (status === 'completed') this.#isCompleted = true;
    this.#maybeLoaded();
  }

  /** A QEMU that outlives its failed stream tells the reason only when asked. */
  async #loadFailed(): Promise<void> {
    const info = this.#arriving === null ? {} : await queryMigration(this.#qmp).catch(() => ({}));
    const why = 'error-desc' in info ? ` (${info['error-desc']})` : '';
    if (!this.#isOver) this.#failed(this.#refused(`could not load the guest${why}`));
  }

  #maybeLoaded(): void {
    const done = this.#waiting;
    if (done === null || !this.#saidLoaded || !this.#isCompleted) return;
    this.#waiting = null;
    // The running guest has been handed over, so only the stream is left to close.
    if (this.#isEarly && this.#running === null) this.#close();
    setImmediate(() => done(succeeded(undefined)));
  }

  #died(): void {
    if (this.#isOver || this.#replacing !== null) return;
    const error = this.#refused('is gone');
    if (!this.#isRepeatable) return this.#failed(error);
    this.#replacing = this.#replace(error).then(() => {
      this.#replacing = null;
    });
  }

  /** True while a fresh twin could take over. Device state is sent only once, so none may have been consumed. */
  get #isRepeatable(): boolean {
    if (this.#feeder !== null) return this.#feeder.isRepeatable;
    const hasBegun = (this.#receiver?.counters().wireBytes ?? 0) > 0 || this.#waiting !== null;
    return this.keepsPages && !hasBegun;
  }

  async #replace(death: DwcpError): Promise<void> {
    // The old twin's exit may be reported late, and must not count as a second death.
    this.#guest.onEvent(() => {});
    this.#guest.onExit(() => {});
    this.#guest.detach();
    const most = REPLACEMENTS_MAX[this.keepsPages ? 'onKeptRam' : 'fed'];
    for (let error = death; !this.#isOver; ) {
      if (this.#replacements === most) return this.#failed(error);
      this.#replacements += 1;
      try {
        const { guest, qmp, qemuPath, ram } = await this.#waitAgain();
        this.#guest = guest;
        this.#qmp = qmp;
        this.#files = ram ?? [];
        if (this.#isOver) return;
        // Devices that left the source during the start went to the dead twin.
        if (this.#arriving !== null && !this.#isRepeatable) return this.#failed(death);
        this.#returnPath.replaced();
        this.#feeder?.replace(qemuPath);
        if (this.#feeder === null) {
          this.#receiver?.close();
          this.#receiver = this.#receive(qemuPath);
        }
        this.#listen(guest);
        return this.#options.onReplaced?.(guest.reference, death.message);
      } catch (cause) {
        error = guestError(cause);
        // No further twin brings a closed link back.
        if (error.code === 'ERR_DWCP_CLOSED') return this.#failed(error);
      }
    }
  }

  #runs(outcome: Outcome<void>): void {
    const running = this.#running;
    this.#running = null;
    if (running !== null) setImmediate(() => running(outcome));
  }

  #failed(error: DwcpError): void {
    this.#runs(failed(error));
    const done = this.#waiting;
    this.#waiting = null;
    if (done !== null) setImmediate(() => done(failed(error)));
    else this.#options.onFailure(error);
  }

  #refused(what: string): DwcpError {
    return new DwcpError(
      'ERR_DWCP_GUEST_FAILED',
      `the incoming QEMU ${what}${asSaid(this.#guest.runDirectory)}`,
      { hint: 'Its devices or its version may differ from the source; the guest goes on there.' },
    );
  }

  /** Releases the move's resources. The QEMU process is left to the caller. */
  #close(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#guest.onEvent(() => {});
    if (!this.#isEarly) this.#guest.onExit(() => {});
    this.#feeder?.close();
    this.#receiver?.close();
    this.#arriving?.close();
    this.#keptDisks.close();
    // A twin that is being started has yet to inherit the RAM.
    void Promise.resolve(this.#replacing).then(() => this.#ram.close());
    this.#memory?.close();
  }
}
