/**
 * One incoming migration. QEMU loads the stream, answers on the return path, and takes over the source's run state. In
 * post-copy it may run before its RAM has arrived, and requests the pages that the guest touches.
 */
import type { LocalEnd } from '../../transport/bulk/local-socket.ts';
import type { QemuCore } from './core.ts';
import { lockDisks } from './disk-locks.ts';
import { isOver, type MigrationStatus, RUN_STATES, type RunState } from './states.ts';
import { Channel, FEATURE, type Frame, MESSAGE, message, RECORD } from './stream.ts';

export class Receiving {
  status: MigrationStatus = 'setup';
  readonly #qemu: QemuCore;
  readonly #path: string;
  readonly #exitsOnError: boolean;
  readonly #requested = new Set<number>();
  #channel: Channel | null = null;
  /** Null until the header has arrived. */
  #features: number | null = null;
  #error: string | null = null;

  constructor(qemu: QemuCore, path: string, exitsOnError: boolean) {
    this.#qemu = qemu;
    this.#path = path;
    this.#exitsOnError = exitsOnError;
  }

  listen(): void {
    this.#setStatus('setup');
    this.#qemu.sockets.listen(this.#path, 'guest', (end) => this.#accept(end));
  }

  requestPage(page: number): void {
    if (this.status !== 'postcopy-active' || this.#requested.has(page)) return;
    this.#requested.add(page);
    this.#qemu.simHost.world.sometimes('a guest waited for a page in post-copy');
    this.#answer(MESSAGE.requestPages, page);
  }

  /** The result of `query-migrate`. */
  info(): object {
    const { status } = this;
    return status === 'failed' ? { status, 'error-desc': this.#error } : { status };
  }

  close(): void {
    if (this.#channel === null) this.#qemu.sockets.unlisten(this.#path);
    this.#channel?.close();
  }

  #accept(end: LocalEnd): void {
    const qemu = this.#qemu;
    qemu.sockets.unlisten(this.#path);
    const channel = new Channel(end);
    this.#channel = channel;
    end.subscribe(() => qemu.whenThawed(() => this.#load(channel)));
  }

  get #isLoading(): boolean {
    return !isOver(this.status) && this.status !== 'postcopy-paused';
  }

  #load(channel: Channel): void {
    if (this.status === 'setup') this.#setStatus('active');
    while (this.#isLoading) {
      const next = channel.readRecord();
      if (next === null) break;
      this.#take(next);
    }
    if (this.#isLoading && channel.isAtEnd) this.#fail('Input/output error');
  }

  #take({ type, value, body }: Frame): void {
    const qemu = this.#qemu;
    if ((this.#features === null) !== (type === RECORD.header))
      return this.#fail('Invalid argument');
    switch (type) {
      case RECORD.header:
        return this.#begin(value);
      case RECORD.zeroPage:
      case RECORD.page:
        if (value >= qemu.memory.pageCount) return this.#fail('Invalid argument');
        return qemu.writeReceivedPage(value, type === RECORD.page ? body : null);
      case RECORD.endOfPass:
        return;
      case RECORD.devices:
        this.#takeOver(RUN_STATES[value] ?? 'paused');
        return this.#complete();
      case RECORD.discard:
        qemu.missingPages.add(value);
        return;
      case RECORD.postcopyRun:
        this.#setStatus('postcopy-active');
        this.#takeOver('running');
        return this.#watchGuest();
      case RECORD.postcopyEnd:
        return this.#complete();
      default:
        return this.#fail('Invalid argument');
    }
  }

  #begin(features: number): void {
    const { settings } = this.#qemu;
    // QEMU compares this capability before it opens the return path.
    const ignoresShared = (features & FEATURE.ignoresShared) !== 0;
    if (settings.has('x-ignore-shared') !== ignoresShared) return this.#fail('Invalid argument');
    this.#features = features;
    this.#answer(MESSAGE.pong, 1);
    const mayPostcopy = (features & FEATURE.postcopy) !== 0;
    if (mayPostcopy && !settings.has('postcopy-ram')) return this.#fail('Invalid argument');
    if (settings.has('switchover-ack')) this.#answer(MESSAGE.switchoverAck);
  }

  /** An earlier `cont` takes effect only if the VM was running on the source, or in post-copy. */
  #takeOver(sourceState: RunState): void {
    const qemu = this.#qemu;
    if (sourceState !== 'running') return qemu.enter(sourceState);
    qemu.enter(qemu.autostart && lockDisks(qemu) ? 'running' : 'paused');
  }

  /**
   * The simulated guest only advances in `catchUp`, so call that regularly to raise its page faults
   * on time.
   */
  #watchGuest(): void {
    const qemu = this.#qemu;
    qemu.after(qemu.operationUs, () => {
      if (this.status !== 'postcopy-active') return;
      qemu.catchUp();
      this.#watchGuest();
    });
  }

  #complete(): void {
    this.#setStatus('completed');
    this.#answer(MESSAGE.shut, 0);
    this.close();
  }

  #fail(why: string): void {
    if (this.status === 'postcopy-active') {
      this.close();
      return this.#setStatus('postcopy-paused');
    }
    this.#error = `load of migration failed: ${why}`;
    this.#setStatus('failed');
    this.#answer(MESSAGE.shut, 1);
    this.close();
    if (this.#exitsOnError) this.#qemu.exit(`qemu-system-x86_64: ${this.#error}`);
  }

  #answer(type: number, value: number = 0): void {
    if (((this.#features ?? 0) & FEATURE.returnPath) !== 0)
      this.#channel?.write(message(type, value));
  }

  #setStatus(status: MigrationStatus): void {
    this.status = status;
    this.#qemu.migrationChanged(status);
  }
}
