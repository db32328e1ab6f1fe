/**
 * Pre-copy rounds during Perform. libvirt passes no events of QEMU on, so a round ends at the first
 * sample in which QEMU has begun another pass over the RAM.
 */
import type { RoundReport } from '../../ports/hypervisor.ts';
import { fieldsOf, numberOrNull } from '../vmm/answers.ts';
import type { DrainEffect } from '../vmm/source/drain.ts';
import { type MigrationInfo, parseMigrationInfo } from '../vmm/status.ts';

export class DomainPrecopyRounds {
  /** The latest answer to `query-migrate`. */
  info: MigrationInfo = parseMigrationInfo({});
  #lastReportedMigrationInfo: MigrationInfo = this.info;
  /** QEMU counts its first pass when the migration starts. */
  #dirtySyncCount = 1;
  #syncCountAtRoundStart = 1;
  #roundStartedAtUs = 0;
  #isDrainingStream = false;

  begin(nowUs: number): void {
    this.#roundStartedAtUs = nowUs;
    this.#syncCountAtRoundStart = this.#dirtySyncCount;
  }

  /** Drains at a round's end, or a slow link's rounds would count pages that only wait. */
  onSample(answer: unknown, isInRound: boolean): readonly DrainEffect[] {
    const dirtySyncCount = numberOrNull(fieldsOf(fieldsOf(answer)['ram'])['dirty-sync-count']);
    if (dirtySyncCount === null) return [];
    this.info = parseMigrationInfo(answer);
    this.#dirtySyncCount = dirtySyncCount;
    if (!isInRound || this.#isDrainingStream || dirtySyncCount <= this.#syncCountAtRoundStart)
      return [];
    this.#isDrainingStream = true;
    return [{ type: 'drain' }];
  }

  onDrained(): void {
    this.#isDrainingStream = false;
  }

  report(nowUs: number, stopped: boolean): RoundReport {
    const sentPages = Math.max(
      0,
      sentPageCount(this.info) - sentPageCount(this.#lastReportedMigrationInfo),
    );
    this.#lastReportedMigrationInfo = this.info;
    const elapsedUs = Math.max(1, nowUs - this.#roundStartedAtUs);
    return { sentPages, remainingBytes: this.info.remainingBytes, elapsedUs, stopped };
  }
}

function sentPageCount({ normalPages, zeroPages }: MigrationInfo): number {
  return normalPages + zeroPages;
}
