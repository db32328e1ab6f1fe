/**
 * Pre-copy rounds during Perform. libvirt passes no events of QEMU on, so a round ends at the first
 * sample in which QEMU has begun another pass over the RAM.
 */
import type { RoundReport } from '../../ports/hypervisor.ts';
import { fieldsOf, numberOf } from '../vmm/answers.ts';
import { type MigrationInfo, migrationInfo } from '../vmm/status.ts';

const PAGE_BYTES = 4096;

export type RoundsEffect =
  | { readonly type: 'setReading'; readonly isReading: boolean }
  /** Answered with `drained` once every byte read from QEMU has reached the destination. */
  | { readonly type: 'drain'; readonly pageCount: number };

export interface Drained {
  /** The time that the destination QEMU needs to load the pages that have arrived. */
  readonly loadMs: number;
}

export class DomainRounds {
  /** The latest answer to `query-migrate`. */
  info: MigrationInfo = migrationInfo({});
  #before: MigrationInfo = this.info;
  /** QEMU counts its first pass when the migration starts. */
  #pass = 1;
  #beganAtPass = 1;
  #beganUs = 0;
  #loadMs = 0;
  #isDraining = false;

  begin(nowUs: number): void {
    this.#beganUs = nowUs;
    this.#beganAtPass = this.#pass;
  }

  /** Stops reading at a round's end, or a slow link's rounds would count pages that only wait. */
  sampled(answer: unknown, isInRound: boolean): readonly RoundsEffect[] {
    const pass = numberOf(fieldsOf(fieldsOf(answer)['ram'])['dirty-sync-count']);
    if (pass === null) return [];
    this.info = migrationInfo(answer);
    this.#pass = pass;
    if (!isInRound || this.#isDraining || pass <= this.#beganAtPass) return [];
    this.#isDraining = true;
    const pageCount = Math.max(0, this.info.normalPages - this.#before.normalPages);
    return [
      { type: 'setReading', isReading: false },
      { type: 'drain', pageCount },
    ];
  }

  drained({ loadMs }: Drained): readonly RoundsEffect[] {
    this.#loadMs = loadMs;
    return this.end();
  }

  end(): readonly RoundsEffect[] {
    this.#isDraining = false;
    return [{ type: 'setReading', isReading: true }];
  }

  report(nowUs: number, stopped: boolean): RoundReport {
    const sentPages = Math.max(0, pagesIn(this.info) - pagesIn(this.#before));
    this.#before = this.info;
    const elapsedUs = Math.max(1, nowUs - this.#beganUs);
    // Pages that the destination QEMU has yet to load add to the downtime as unsent bytes do.
    const loadBytes = Math.ceil((this.#loadMs * sentPages * PAGE_BYTES * 1000) / elapsedUs);
    return { sentPages, remainingBytes: this.info.remainingBytes + loadBytes, elapsedUs, stopped };
  }
}

function pagesIn({ normalPages, zeroPages }: MigrationInfo): number {
  return normalPages + zeroPages;
}
