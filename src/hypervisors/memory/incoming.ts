/**
 * The destination side of migrating a memory guest, dwcp's built-in test workload: an empty process
 * whose memory receives the pages.
 */

import type {
  Guest,
  GuestReference,
  IncomingEndpoint,
  IncomingGuest,
  IncomingOptions,
  ReceivedPages,
} from '../../ports/hypervisor.ts';
import type { Digests } from '../../ports/memory.ts';
import type { MemoryProcess, PageOperations } from '../../ports/memory-process.ts';
import { type Completion, type DwcpError, succeeded } from '../../util/errors.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { attempt } from '../../util/steps.ts';
import { ArrivingMemory } from '../vmm/direct/arriving.ts';

interface WaitingGuest extends Guest {
  onDetach(listener: () => void): void;
  unfreeze(done: Completion<void>): void;
}

export class MemoryIncoming implements IncomingGuest {
  readonly pages: ReceivedPages = this;
  readonly keepsPages = true;
  readonly endpoint: IncomingEndpoint = {};
  readonly reference: GuestReference;
  readonly #guest: WaitingGuest;
  readonly #memory: ArrivingMemory;
  readonly #host: PageOperations;
  #hasVmResumed = false;

  constructor(guest: WaitingGuest, process: MemoryProcess, options: IncomingOptions) {
    this.#guest = guest;
    this.reference = guest.reference;
    this.#host = process.host;
    const onFailure = (error: DwcpError): void => {
      if (!this.#hasVmResumed) options.onFailure(error);
    };
    const ram = { host: process.host, region: process.map() };
    this.#memory = new ArrivingMemory(ram, { ...options, onFailure }, options.transferId);
    // It stays open after the VM resumes, because it holds the digests of the received pages.
    guest.onDetach(() => this.#memory.close());
  }

  loaded(done: Completion<void>): void {
    this.#memory.finishReceiving(this.#deferred(done));
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    if (!this.#hasVmResumed)
      return this.#memory.digests(firstPage, pageCount, this.#deferred(done));
    this.#deferred(done)(attempt(() => this.#memory.receivedDigests()(firstPage, pageCount)));
    const isLast = (firstPage + pageCount) * PAGE_BYTES >= this.#guest.description.memoryBytes;
    if (isLast) this.#memory.close();
  }

  hashReceived(
    firstPage: number,
    pageCount: number,
    key: Uint8Array,
    done: Completion<Uint8Array>,
  ): void {
    this.#deferred(done)(attempt(() => this.#memory.hashReceived(firstPage, pageCount, key)));
  }

  suspend(done: Completion<Guest>): void {
    this.#memory.close();
    this.#deferred(done)(succeeded(this.#guest));
  }

  resume(done: Completion<Guest>): void {
    this.#hasVmResumed = true;
    this.#guest.unfreeze((outcome) => done(outcome.ok ? succeeded(this.#guest) : outcome));
  }

  detach(): void {
    this.#guest.detach();
  }

  discard(done: Completion<void>): void {
    this.#guest.kill(done);
  }

  #deferred<T>(done: Completion<T>): Completion<T> {
    return (outcome) => this.#host.later(() => done(outcome));
  }
}
