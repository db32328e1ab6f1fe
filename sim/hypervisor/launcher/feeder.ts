/**
 * The `MigrationStreamFeeder` port for the QEMU model's migration stream; see `native/qemu/target.h`. Pages
 * stay in the stream here, but are lost with their QEMU as those in its memory are.
 */

import type { ByteReceiver } from '../../../src/ports/transport.ts';
import type { MigrationStreamFeeder, QemuFeederOptions } from '../../../src/ports/vmm/feeder.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import type { LocalEnd } from '../../transport/bulk/local-socket.ts';
import type { HostGuests } from '../host-guests.ts';
import { SimMemory } from '../memory.ts';
import { Channel, type Frame, RECORD, record } from '../qemu/stream.ts';

const WINDOW_BYTES = 8 * 2 ** 20;

interface Socket {
  readonly end: LocalEnd;
  readonly channel: Channel;
}

export class SimFeeder implements MigrationStreamFeeder {
  readonly acceptsSeparatePages: boolean;
  readonly #guests: HostGuests;
  readonly #options: QemuFeederOptions;
  readonly #receiver: ByteReceiver;
  readonly #records: Frame[] = [];
  #source: Socket | null = null;
  /** Null while waiting for a replacement QEMU. */
  #qemu: Socket | null;
  #hasRamEnded = false;
  #isClosed = false;

  constructor(guests: HostGuests, options: QemuFeederOptions) {
    const { link, transferId, epoch } = options.incoming;
    const connectPath = `${options.qemuSocketPath}.c`;
    this.#guests = guests;
    this.#options = options;
    this.acceptsSeparatePages =
      !options.incoming.mayPostcopy && !guests.host.world.buggify('a destination takes no pages');
    const qemu = this.#connect(options.qemuSocketPath);
    this.#qemu = qemu;
    guests.sockets.listen(connectPath, 'agent', (end) => {
      this.#source = this.#watch(end);
    });
    try {
      const transfer = { transferId, epoch, connectPath, windowBytes: WINDOW_BYTES };
      this.#receiver = link.receiveBytes(transfer, options.onEvent);
    } catch (error) {
      qemu.end.close();
      throw error;
    } finally {
      guests.sockets.unlisten(connectPath);
    }
  }

  get canFeedReplacement(): boolean {
    const isKept = this.acceptsSeparatePages || this.#records.length === 0;
    return !this.#isClosed && isKept && !this.#hasRamEnded;
  }

  sendToSource(bytes: Uint8Array): void {
    this.#options.incoming.onReturnPathBytes(bytes);
  }

  get hasBegun(): boolean {
    const hasBegun = this.#records.length > 0;
    this.#guests.host.world.sometimes('a destination QEMU died with its pages', hasBegun);
    return hasBegun;
  }

  replace(qemuPath: string): void {
    this.#qemu?.end.close();
    this.#qemu = null;
    if (this.#records.length > 0)
      throw new DwcpError('ERR_DWCP_GUEST_FAILED', 'the stream has begun');
    this.#qemu = this.#connect(qemuPath);
    this.#pump();
  }

  fedPageDigests(): ReturnType<MigrationStreamFeeder['fedPageDigests']> {
    if (!this.#records.some(({ type }) => type === RECORD.devices)) return null;
    const { description, digestKey } = this.#options.incoming;
    const memory = new SimMemory(description.memoryBytes / PAGE_BYTES);
    for (const { type, value, body } of this.#records) {
      if (type === RECORD.page) memory.writePage(value, body);
      if (type === RECORD.zeroPage) memory.writePage(value, null);
    }
    return (firstPage, pageCount) => memory.runs(firstPage, pageCount, digestKey);
  }

  close(): void {
    this.#isClosed = true;
    this.#receiver.close();
    this.#source?.end.close();
    this.#qemu?.end.close();
  }

  #connect(path: string): Socket {
    const end = this.#guests.sockets.connect(path, 'agent');
    if (end === null) throw new DwcpError('ERR_DWCP_NATIVE', `no QEMU listens at ${path}`);
    return this.#watch(end);
  }

  #watch(end: LocalEnd): Socket {
    end.subscribe(() => this.#pump());
    return { end, channel: new Channel(end) };
  }

  #pump(): void {
    const [source, qemu] = [this.#source, this.#qemu];
    if (source === null || this.#isClosed) return;
    // Once the stream has begun, what comes for a dead QEMU is dropped.
    if (qemu === null && this.#records.length > 0) source.end.read(source.end.unreadBytes);
    if (qemu === null) return;
    if (qemu.end.unreadBytes > 0) source.channel.write(qemu.end.read(qemu.end.unreadBytes));
    if (qemu.end.isAtEnd) return this.#lose(qemu, source);
    for (qemu.channel.flush(); !qemu.channel.isBlocked; ) {
      const next = this.#read(source);
      if (next === null) return source.end.isAtEnd ? qemu.end.end() : undefined;
      qemu.channel.write(record(next.type, next.value, next.body));
    }
  }

  #read(source: Socket): Frame | null {
    const next = source.channel.readRecord();
    if (next === null) return null;
    this.#records.push(next);
    this.#hasRamEnded ||= next.type === RECORD.devices || next.type === RECORD.postcopyRun;
    return next;
  }

  #lose(qemu: Socket, source: Socket): void {
    qemu.end.close();
    this.#qemu = null;
    if (!this.canFeedReplacement) return source.end.close();
    this.#options.onLost();
  }
}
