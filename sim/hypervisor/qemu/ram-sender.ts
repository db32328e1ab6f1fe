/** The RAM of an outgoing migration: dirty pages, passes and counters. */

import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { SimPageSet } from '../memory.ts';
import type { QemuCore } from './core.ts';
import { type Channel, RECORD, record } from './stream.ts';

export class RamSender {
  /** The dirty pages that are still to send, in ascending order. */
  left: number[] = [];
  readonly #qemu: QemuCore;
  readonly #channel: Channel;
  /** With `x-ignore-shared`, RAM in a shared file stays out of the stream. */
  readonly #isIgnored: boolean;
  #passes = 0;
  #normalPages = 0;
  #zeroPages = 0;

  constructor(qemu: QemuCore, channel: Channel) {
    this.#qemu = qemu;
    this.#channel = channel;
    this.#isIgnored = qemu.ram !== null && qemu.settings.has('x-ignore-shared');
    if (!this.#isIgnored) qemu.memory.restartTracking();
  }

  /** Begins a pass: adds the pages that the guest has written since the last one. */
  sync(): void {
    const qemu = this.#qemu;
    if (!this.#isIgnored) {
      qemu.catchUp();
      const dirty = new SimPageSet(qemu.memory.pageCount);
      qemu.memory.scan(dirty);
      for (const page of [...this.left, ...(qemu.ram?.untrackedPages ?? [])]) dirty.add(page);
      qemu.ram?.untrackedPages.clear();
      this.left = dirty.sorted();
    }
    this.#passes += 1;
    if (qemu.settings.has('events')) qemu.emit('MIGRATION_PASS', { pass: this.#passes });
  }

  /** Stops early at a full socket, and at a page that has not arrived here by post-copy yet. */
  send(pageCount: number): void {
    for (let count = 0; count < pageCount && !this.#channel.isBlocked; count += 1) {
      const [page] = this.left;
      if (page === undefined || this.#qemu.missingPages.has(page)) return;
      this.sendPage(page);
    }
  }

  /** Does nothing for a page that is not dirty. */
  sendPage(page: number): void {
    const index = this.left.indexOf(page);
    if (index < 0) return;
    this.left.splice(index, 1);
    this.#qemu.catchUp();
    const { memory } = this.#qemu;
    if (memory.isZero(page)) {
      this.#zeroPages += 1;
      return this.#channel.write(record(RECORD.zeroPage, page));
    }
    this.#normalPages += 1;
    this.#channel.write(record(RECORD.page, page, memory.page(page)));
  }

  /** The fields that `query-migrate` adds. */
  info(): object {
    const { memory, operationUs, runs } = this.#qemu;
    const ram = {
      normal: this.#normalPages,
      duplicate: this.#zeroPages,
      remaining: this.left.length * PAGE_BYTES,
      total: this.#isIgnored ? 0 : memory.pageCount * PAGE_BYTES,
      'dirty-pages-rate': runs ? Math.round(1e6 / operationUs) : 0,
      'dirty-sync-count': this.#passes,
      'page-size': PAGE_BYTES,
    };
    return { ram };
  }
}
