/**
 * One outgoing migration. QEMU copies RAM in passes, switches over by itself when the remainder fits its downtime limit,
 * and then waits for SHUT on the return path. After a failure it resumes a VM that it paused itself, except in post-copy.
 */

import { PAGE_BYTES } from '../../../src/util/pages.ts';
import type { LabelledStream } from '../../world/decisions.ts';
import { refusal } from '../disk/block-node.ts';
import type { QemuCore } from './core.ts';
import { lockDisks, unlockDisks } from './disk-locks.ts';
import { RamSender } from './ram-sender.ts';
import { isOver, isPostcopy, type MigrationStatus, RUN_STATES, type RunState } from './states.ts';
import { Channel, FEATURE, MESSAGE, RECORD, record } from './stream.ts';

const STEP_US = 1_000;
/**
 * The interval between passes while QEMU has nothing to send and may not switch over. Real QEMU is
 * faster, but each pass costs simulator events.
 */
const IDLE_STEP_US = 10_000;
/** QEMU rereads its parameters at least this often, however low the bandwidth limit is. */
const RATE_WINDOW_US = 100_000;
/** One VM in four has video memory to send before it pauses, for up to this long. */
const VIDEO_MEMORY_US_MAX = 500_000;
const FINISH_US = [10, 20_000] as const;

export class Sending {
  status: MigrationStatus = 'setup';
  readonly #qemu: QemuCore;
  /** Null until the socket is connected. */
  #link: { readonly channel: Channel; readonly ram: RamSender } | null = null;
  /** `switching`: QEMU has paused the VM. `ending`: the last record waits for room in the socket. */
  #stage: 'copying' | 'switching' | 'lastPass' | 'ending' | 'written' = 'copying';
  /** The run state at the switchover. */
  #formerState: RunState | null = null;
  #wantsPostcopy = false;
  #switchesToPostcopy = false;
  #isAcknowledged = false;
  #isStepDue = false;
  #sentAtUs = 0;
  #videoMemorySentAtUs = 0;
  #error: string | null = null;

  constructor(qemu: QemuCore) {
    this.#qemu = qemu;
  }

  get wantsPostcopy(): boolean {
    return this.#wantsPostcopy;
  }

  /**
   * True until the device state is sent. Until then the destination cannot finish without this
   * process.
   */
  get hasUnsentDeviceState(): boolean {
    return !isOver(this.status) && !isPostcopy(this.status) && this.#stage !== 'written';
  }

  /**
   * `migrate` succeeds even if nothing listens at `path`. The failure is reported later, as an
   * event.
   */
  start(path: string): void {
    this.#setStatus('setup');
    this.#qemu.after(STEP_US / 10, () => {
      if (this.status === 'setup') this.#connect(path);
    });
  }

  continueFrom(state: unknown): void {
    if (state !== this.status) throw refusal(`Migration not in expected state: ${this.status}`);
    if (this.status === 'pre-switchover') this.#leaveDisks();
  }

  startPostcopy(): void {
    this.#wantsPostcopy = true;
  }

  cancel(): void {
    if (isPostcopy(this.status)) throw refusal('Postcopy migration in progress, cannot cancel.');
    if (isOver(this.status) || this.status === 'cancelling') return;
    // QEMU shuts the return path down first, which can fail the migration before its status becomes
    // `cancelling`.
    const isRace = this.#usesSocket && this.#hasReturnPath && this.#random.below(5) === 0;
    if (isRace) return this.#fail('Channel error: Input/output error');
    this.#setStatus('cancelling');
    this.close();
    this.#qemu.after(STEP_US, () => {
      this.#restoreRunState();
      this.#setStatus('cancelled');
    });
  }

  /** The result of `query-migrate`. */
  info(): object {
    const { status } = this;
    if (status === 'failed') return { status, 'error-desc': this.#error };
    return status === 'cancelled' ? { status } : { status, ...this.#link?.ram.info() };
  }

  close(): void {
    this.#link?.channel.close();
  }

  #connect(path: string): void {
    const qemu = this.#qemu;
    const end = qemu.sockets.connect(path, 'guest');
    if (end === null)
      return this.#fail(`Failed to connect to '${path}': No such file or directory`);
    const channel = new Channel(end);
    this.#link = { channel, ram: new RamSender(qemu, channel) };
    end.subscribe(() => qemu.whenThawed(() => this.#socketChanged()));
    const features =
      (this.#hasReturnPath ? FEATURE.returnPath : 0) |
      (qemu.settings.has('x-ignore-shared') ? FEATURE.ignoresShared : 0) |
      (qemu.settings.has('postcopy-ram') ? FEATURE.postcopy : 0);
    channel.write(record(RECORD.header, features));
    if (qemu.settings.has('x-ignore-shared') && this.#random.below(4) === 0)
      this.#videoMemorySentAtUs =
        qemu.simHost.world.nowUs + this.#random.below(VIDEO_MEMORY_US_MAX);
    this.#link.ram.sync();
    this.#setStatus('active');
    this.#stepAfter(STEP_US / 10);
  }

  get #hasReturnPath(): boolean {
    const { settings } = this.#qemu;
    return settings.has('return-path') || settings.has('postcopy-ram');
  }

  /** QEMU does not touch its socket while it waits for `migrate-continue`. */
  get #usesSocket(): boolean {
    return ['active', 'device', 'postcopy-active'].includes(this.status);
  }

  #socketChanged(): void {
    if (this.#link === null || !this.#usesSocket) return;
    const { channel, ram } = this.#link;
    for (let next = channel.readMessage(); next !== null; next = channel.readMessage()) {
      if (next.type === MESSAGE.switchoverAck) this.#isAcknowledged = true;
      if (next.type === MESSAGE.requestPages) ram.sendPage(next.value);
      if (next.type !== MESSAGE.shut) continue;
      if (next.value === 0 && this.#stage === 'written') return this.#complete();
      return this.#fail(`Sibling indicated error ${next.value}`);
    }
    if (channel.isAtEnd) return this.#fail('Unable to write to socket: Broken pipe');
    channel.flush();
    this.#checkWritten(channel);
    if (!channel.isBlocked) this.#stepAfter(STEP_US);
  }

  #stepAfter(delayUs: number): void {
    if (this.#isStepDue || this.#stage === 'ending' || this.#stage === 'written') return;
    this.#isStepDue = true;
    this.#qemu.after(delayUs, () => {
      this.#isStepDue = false;
      if (this.#link !== null && this.#usesSocket) this.#step(this.#link.channel, this.#link.ram);
    });
  }

  #step(channel: Channel, ram: RamSender): void {
    if (channel.isBlocked) return;
    const pageUs = this.#pageUs();
    const { nowUs } = this.#qemu.simHost.world;
    if (pageUs <= RATE_WINDOW_US || nowUs - this.#sentAtUs >= pageUs) {
      this.#sentAtUs = nowUs;
      ram.send(Math.ceil(STEP_US / pageUs));
    }
    if (this.#stage === 'copying') this.#maybeSwitchOver(channel, ram);
    else if (ram.left.length === 0) this.#end(channel);
    const busyUs = Math.min(Math.max(STEP_US, pageUs), RATE_WINDOW_US);
    const isIdle = this.#stage === 'copying' && ram.left.length === 0;
    if (this.#usesSocket) this.#stepAfter(isIdle ? IDLE_STEP_US : busyUs);
  }

  #pageUs(): number {
    const { settings, pageUs } = this.#qemu;
    if (this.status === 'device') return pageUs;
    const name = isPostcopy(this.status) ? 'max-postcopy-bandwidth' : 'max-bandwidth';
    const bytesPerSec = settings.parameters[name];
    return bytesPerSec === 0
      ? pageUs
      : Math.max(pageUs, Math.ceil((PAGE_BYTES * 1e6) / bytesPerSec));
  }

  #maybeSwitchOver(channel: Channel, ram: RamSender): void {
    const { settings, runs } = this.#qemu;
    const isPassOver = ram.left.length === 0;
    if (isPassOver) {
      channel.write(record(RECORD.endOfPass));
      ram.sync();
    }
    if (runs && settings.has('switchover-ack') && !this.#isAcknowledged) return;
    if (this.#qemu.simHost.world.nowUs < this.#videoMemorySentAtUs) return;
    const fits = ram.left.length * this.#pageUs() <= settings.parameters['downtime-limit'] * 1_000;
    // With post-copy requested, QEMU still completes by pre-copy when the remainder fits.
    const isPrecopy = fits && (isPassOver || this.#wantsPostcopy);
    if (!isPrecopy && !this.#wantsPostcopy) return;
    this.#switchesToPostcopy = !isPrecopy;
    this.#stage = 'switching';
    this.#formerState = this.#qemu.runState;
    this.#qemu.enter('finish-migrate');
    if (settings.has('pause-before-switchover')) this.#setStatus('pre-switchover');
    else this.#leaveDisks();
  }

  #leaveDisks(): void {
    if (this.#link === null) return;
    const { channel, ram } = this.#link;
    this.#setStatus('device');
    unlockDisks(this.#qemu);
    this.#stage = 'lastPass';
    ram.sync();
    if (this.#switchesToPostcopy) {
      // Page 0 models the CPU registers, which are sent with the device state.
      ram.sendPage(0);
      for (const page of ram.left) channel.write(record(RECORD.discard, page));
      channel.write(record(RECORD.postcopyRun));
      this.#setStatus('postcopy-active');
    }
    this.#socketChanged();
  }

  #end(channel: Channel): void {
    this.#stage = 'ending';
    const state = RUN_STATES.indexOf(this.#formerState ?? 'paused');
    channel.write(
      this.#switchesToPostcopy ? record(RECORD.postcopyEnd) : record(RECORD.devices, state),
    );
    this.#checkWritten(channel);
  }

  #checkWritten(channel: Channel): void {
    if (this.#stage !== 'ending' || channel.isBlocked) return;
    this.#stage = 'written';
    this.#qemu.onWritten();
    if (!this.#hasReturnPath) this.#complete();
  }

  #complete(): void {
    this.close();
    this.#setStatus('completed');
    this.#finishLater(() => this.#qemu.enter('postmigrate'));
  }

  #fail(why: string): void {
    this.close();
    if (isPostcopy(this.status)) return this.#setStatus('postcopy-paused');
    this.#error = why;
    this.#setStatus('failed');
    this.#finishLater(() => this.#restoreRunState());
  }

  /** The run state is still `finish-migrate` for a while after the status says that the migration is over. */
  #finishLater(finish: () => void): void {
    this.#qemu.after(this.#random.between(...FINISH_US), finish);
  }

  get #random(): LabelledStream {
    return this.#qemu.simHost.random('guests');
  }

  #restoreRunState(): void {
    if (this.#formerState === null) return;
    const qemu = this.#qemu;
    lockDisks(qemu);
    qemu.simHost.world.sometimes(
      'a QEMU resumed its guest by itself',
      this.#formerState === 'running',
    );
    qemu.enter(this.#formerState);
  }

  #setStatus(status: MigrationStatus): void {
    this.status = status;
    this.#qemu.migrationChanged(status);
  }
}
