/**
 * The source's end of moving a QEMU guest. QEMU writes its own migration stream into a unix socket of
 * ours and finds its own dirty pages; we carry the stream, say when to stop, and freeze the process
 * before anybody may believe that the guest is elsewhere.
 *
 * The file is long because every method of `OutgoingMigration` acts on the state of QEMU's one migration.
 */
import { join } from 'node:path';
import type {
  MemoryRoad,
  OutgoingMigration,
  OutgoingOptions,
  RoundReport,
  TransferProgress,
} from '../../../ports/hypervisor.ts';
import type { QmpEvent } from '../../../ports/qemu/process.ts';
import { goesByPages } from '../../../protocols/qemu/staging.ts';
import { assert } from '../../../util/assert.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../../util/errors.ts';
import { complete, promised } from '../../../util/promised.ts';
import * as fence from '../../process-fence.ts';
import { holdRoom, roomBytes } from '../../room.ts';
import { type Carrier, POSTCOPY_WINDOW_BYTES, passThrough } from '../carrier.ts';
import { openDirectOutgoing } from '../direct/leaving-qemu.ts';
import { commandLine } from '../find-process.ts';
import type { QemuGuest } from '../guest.ts';
import { PAGE_BYTES } from '../memory.ts';
import {
  awaitsSwitchover,
  isOver,
  isRunning,
  type MigrationInfo,
  prepareMigration,
  queryMigration,
  throttleMigration,
} from '../migrate.ts';
import type { Qmp } from '../qmp.ts';
import { Halt, noteStanding } from '../standing.ts';
import { PageCarrier } from './page-carrier.ts';
import { SourceDigests } from './source-digests.ts';

const SAMPLE_INTERVAL_MS = 100;
/**
 * QEMU switches over as soon as the remainder fits its limit, and would spend the whole downtime budget. This low limit
 * keeps QEMU copying until the session, which knows the rates, stops the guest.
 */
const OWN_SWITCH_LIMIT_MS = 5;
/** QEMU's maximum, so that nothing delays the last pass of a stopped guest. */
const UNLIMITED_DOWNTIME_MS = 2_000_000;
/** The share of the downtime budget that the twin may spend on loading its backlog. */
const LOAD_SHARE = 0.5;
/** The pause before each extra pass while the twin's backlog exceeds that share. */
const FEED_PAUSE_MS = 50;
/** The round ends anyway after this many passes that do not shrink the twin's backlog. */
const FEED_PASSES_MAX = 10;
/** The least gain of a pass that counts. No share serves, because a large backlog shrinks by a tiny share per pass. */
const FEED_GAIN_MS = 5;

export function openQemuOutgoing(
  guest: QemuGuest,
  options: OutgoingOptions,
  done: Completion<OutgoingMigration>,
): void {
  complete(async () => {
    const qmp = await guest.qmp();
    const info = await queryMigration(qmp);
    if (!isOver(info)) {
      throw new DwcpError(
        'ERR_DWCP_GUEST_STATE',
        `"${guest.reference.name}" is already in a migration of its own (${info.status})`,
        { hint: 'Cancel it with QMP migrate_cancel first.' },
      );
    }
    const { memoryBytes } = guest.description;
    const { endpoint, link, comparesAfter = false } = options;
    if (endpoint['memory'] === 'direct') return openDirectOutgoing({ guest, qmp, options });
    const pays = goesByPages({ endpoint, memoryBytes, policy: link.codecPolicy(), comparesAfter });
    const { mayThrottle = false, mayPostcopy = false } = options;
    // The shadow grows as large as the guest's memory. Room is reserved until the carrier creates the shadow.
    const hasRoom = roomBytes() > memoryBytes;
    const machine = guest.description.machine['machine'] ?? '';
    const isOurs = await awaitsSwitchover(qmp, machine, commandLine(guest.reference.pid));
    const byPages = pays && !mayPostcopy && hasRoom && isOurs;
    const releaseRoom = holdRoom(byPages ? memoryBytes : 0);
    try {
      const hasDisks = (options.disks ?? []).length > 0;
      await prepareMigration(qmp, 'source', { byPages, mayThrottle, mayPostcopy, hasDisks });
      if (mayThrottle) await throttleMigration(qmp, 0);
      await qmp.ask('migrate-set-parameters', {
        // The link's bucket and window hold QEMU back; a second limit would only hide the first.
        'max-bandwidth': 0,
        'downtime-limit': OWN_SWITCH_LIMIT_MS,
        ...(mayPostcopy ? { 'max-postcopy-bandwidth': 0 } : {}),
      });
      const halt = await Halt.of(qmp, guest.runDirectory);
      const digests = await SourceDigests.of(guest, qmp, options.digestKey);
      return new QemuOutgoing({ guest, qmp, halt, digests, byPages, options });
    } finally {
      releaseRoom();
    }
  }, done);
}

interface Round {
  readonly done: Completion<RoundReport>;
  readonly startedUs: number;
  /** QEMU's count of passes that ends this round. */
  readonly endsAtPass: number;
  /** Consecutive extra passes that did not shrink the twin's backlog. */
  readonly vainPasses: number;
  readonly leastLoadMs: number;
}

interface OutgoingParts {
  readonly guest: QemuGuest;
  readonly qmp: Qmp;
  readonly halt: Halt;
  readonly digests: SourceDigests;
  /** The destination takes pages apart from the rest of the stream. */
  readonly byPages: boolean;
  readonly options: OutgoingOptions;
}

class QemuOutgoing implements OutgoingMigration {
  readonly memory: MemoryRoad;
  readonly comparesBefore: boolean;
  readonly uncompared: string | null;
  readonly #guest: QemuGuest;
  readonly #qmp: Qmp;
  readonly #halt: Halt;
  readonly #carrier: Carrier;
  readonly #byPages: boolean;
  readonly #maxDowntimeMs: number;
  readonly #mayThrottle: boolean;
  readonly #socketPath: string;
  readonly #digests: SourceDigests;
  readonly #launch: OutgoingOptions['launch'];
  readonly #onRoundsOver: OutgoingOptions['onRoundsOver'];
  readonly #onFailure: (error: DwcpError) => void;
  readonly #sampling: NodeJS.Timeout;
  #round: Round | null = null;
  #info: MigrationInfo = {};
  #pass = 0;
  #roundsDone = 0;
  /** QEMU's count of pages: now, and when the last round ended. */
  #pages = 0;
  #roundPages = 0;
  #pagesWithBytes = 0;
  #isMeasuring = false;
  #isSampling = false;
  /** The completion of post-copy, called when the last page has left. */
  #leaving: Completion<void> | null = null;
  #hasStopped = false;
  #isClosed = false;

  constructor({ guest, qmp, halt, digests, byPages, options }: OutgoingParts) {
    this.memory = streamRoad(guest.memory, options);
    this.comparesBefore = !byPages;
    this.#guest = guest;
    this.#qmp = qmp;
    this.#halt = halt;
    this.#byPages = byPages;
    this.#maxDowntimeMs = options.maxDowntimeMs;
    this.#mayThrottle = options.mayThrottle ?? false;
    this.#digests = digests;
    this.uncompared = digests.uncompared;
    this.#launch = options.launch;
    this.#onFailure = options.onFailure;
    this.#onRoundsOver = options.onRoundsOver;
    this.#socketPath = join(guest.runDirectory, `out-${options.transferId.toString(36)}`);
    const carried = {
      link: options.link,
      transferId: options.transferId,
      epoch: options.epoch,
      profile: options.profile,
      onWritten: options.onWritten,
      listenPath: this.#socketPath,
      onFailure: (error: DwcpError) => this.#failed(error),
    };
    this.#carrier = byPages
      ? new PageCarrier(carried, guest.description.memoryBytes, options.digestKey)
      : passThrough(
          options.mayPostcopy ? { ...carried, windowBytes: POSTCOPY_WINDOW_BYTES } : carried,
        );
    guest.onEvent((event) => this.#happened(event));
    this.#sampling = setInterval(() => this.#sample(), SAMPLE_INTERVAL_MS);
    this.#sampling.unref();
  }

  round(done: Completion<RoundReport>): void {
    assert(this.#round === null, 'one round at a time');
    // QEMU counts the scan at the beginning as its first pass.
    const endsAtPass = Math.max(this.#roundsDone + 2, this.#byPages ? this.#pass + 1 : 0);
    const startedUs = nowUs();
    this.#round = { done, startedUs, endsAtPass, vainPasses: 0, leastLoadMs: Infinity };
    if (this.#roundsDone > 0) return this.#maybeEndRound();
    this.#qmp.execute('migrate', { uri: `unix:${this.#socketPath}` }, (outcome) => {
      if (!outcome.ok) this.#failed(outcome.error);
    });
  }

  throttle(percent: number, done: Completion<void>): void {
    complete(async () => {
      if (!this.#mayThrottle) {
        throw new DwcpError('ERR_DWCP_UNSUPPORTED', 'this migration began without leave to do so');
      }
      await throttleMigration(this.#qmp, percent);
    }, done);
  }

  progress(): TransferProgress {
    const { ram } = this.#info;
    const { pages, wireBytes, ackedBytes, waitingBytes } = this.#carrier.counters();
    const asQemuSays = {
      zeroPages: ram?.duplicate ?? 0,
      duplicatePages: 0,
      deltaPages: 0,
      compressedPages: 0,
      rawPages: ram?.normal ?? 0,
      rawBytes: (ram?.normal ?? 0) * PAGE_BYTES,
    };
    return {
      ...(pages ?? asQemuSays),
      wireBytes,
      ackedBytes,
      remainingBytes: (ram?.remaining ?? 0) + waitingBytes,
      dirtyBytesPerSec: (ram?.['dirty-pages-rate'] ?? 0) * PAGE_BYTES,
    };
  }

  /** QEMU sends the remainder by itself. The destination's `loaded` confirms the arrival. */
  stopAndCopy(done: Completion<RoundReport>): void {
    this.#onRoundsOver?.();
    const startedUs = nowUs();
    complete(async () => {
      this.#carrier.setReading(true);
      await this.#halt.stop();
      const limit = { 'downtime-limit': UNLIMITED_DOWNTIME_MS };
      await this.#qmp.ask('migrate-set-parameters', limit);
      if (await isRunning(this.#qmp)) throw this.#stillRuns();
      return { ...(await this.#report(startedUs, true)), isHeld: this.#halt.isHeld };
    }, done);
  }

  fence(done: Completion<void>): void {
    complete(async () => {
      if (await isRunning(this.#qmp)) throw this.#stillRuns();
      await this.#guest.checkUnchanged(this.#launch);
      clearInterval(this.#sampling);
      await promised<void>((frozen) => fence.freeze(this.#guest.reference, frozen));
    }, done);
  }

  /** The explicit stop precedes QEMU's own stop, so QEMU never restarts the guest by itself. */
  stopForPostcopy(done: Completion<void>): void {
    complete(async () => {
      await this.#halt.stop();
      if (await isRunning(this.#qmp)) throw this.#stillRuns();
      await this.#guest.checkUnchanged(this.#launch);
      if (this.#halt.isHeld) throw this.#pausedMeanwhile();
    }, done);
  }

  /** Once post-copy starts, QEMU itself refuses to run the guest here. */
  postcopy(done: Completion<void>): void {
    this.#leaving = done;
    complete(
      async () => {
        await this.#qmp.ask('migrate-start-postcopy');
        return (await queryMigration(this.#qmp)).status;
      },
      (status) => {
        if (status.ok) this.#maybeLeft(status.value);
        else this.#left(status);
      },
    );
  }

  #maybeLeft(status: string | undefined): void {
    if (status === 'completed') return this.#left(succeeded(undefined));
    if (status !== 'postcopy-paused' && status !== 'failed') return;
    const what = `QEMU's post-copy is ${status}: the stream to its twin is gone`;
    this.#left(failed(new DwcpError('ERR_DWCP_GUEST_FAILED', what)));
  }

  #left(outcome: Outcome<void>): void {
    const leaving = this.#leaving;
    this.#leaving = null;
    if (leaving !== null) setImmediate(() => leaving(outcome));
  }

  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    complete(async () => this.#digests.read(firstPage, pageCount), done);
  }

  abort(done: Completion<void>): void {
    this.#close();
    complete(async () => {
      fence.thaw(this.#guest.reference);
      await this.#guest.giveBack();
      noteStanding(this.#guest.runDirectory, 'own');
    }, done);
  }

  release(done: Completion<void>): void {
    this.#close();
    this.#guest.kill(done);
  }

  detach(): void {
    this.#close();
  }

  writeReturn(bytes: Uint8Array): void {
    if (!this.#isClosed) this.#carrier.writeReturn(bytes);
  }

  #happened(event: QmpEvent): void {
    if (this.#isClosed) return;
    if (event.name === 'MIGRATION_PASS') {
      this.#pass = Math.max(this.#pass, Number(event.data['pass']) || 0);
      return this.#maybeEndRound();
    }
    if (event.name === 'STOP' || event.name === 'RESUME') return this.#lookWhetherItStopped();
    if (event.name !== 'MIGRATION') return;
    const status = event.data['status'];
    if (this.#leaving !== null) return this.#maybeLeft(String(status));
    if (status === 'failed' || status === 'cancelled') this.#endedEarly(String(status));
  }

  /** A stop by QEMU's migration ends the round. An operator's pause does not, and the passes continue. */
  #lookWhetherItStopped(): void {
    complete(
      () => this.#halt.changed(),
      (hasStopped) => {
        if (!hasStopped.ok || !hasStopped.value || this.#isClosed) return;
        this.#hasStopped = true;
        this.#maybeEndRound();
      },
    );
  }

  #maybeEndRound(): void {
    const round = this.#round;
    if (round === null || !(this.#hasStopped || this.#pass >= round.endsAtPass)) return;
    if (this.#isMeasuring) return;
    this.#isMeasuring = true;
    // A QEMU pass ends in the carrier's backlog, so the round is measured only once that backlog has arrived. A slow
    // link would otherwise count rounds that made no progress.
    this.#carrier.setReading(false);
    this.#carrier.whenCarried(() => this.#measure(round));
  }

  #measure(round: Round): void {
    complete(
      () => this.#report(round.startedUs, this.#hasStopped),
      (outcome) => {
        this.#isMeasuring = false;
        if (this.#isClosed || this.#round !== round) return;
        if (!outcome.ok || outcome.value.stopped || !this.#isLoadTooMuch()) {
          this.#carrier.setReading(true);
          return this.#endRound(round, outcome);
        }
        // The load estimate may be stale, so the guest keeps running until the destination reports again.
        this.#carrier.whenLoadIsKnown(() => {
          if (this.#isClosed || this.#round !== round) return;
          if (this.#isLoadTooMuch() && this.#goesOn(round)) return;
          this.#carrier.setReading(true);
          this.#endRound(round, outcome);
        });
      },
    );
  }

  #endRound(round: Round, outcome: Outcome<RoundReport>): void {
    this.#round = null;
    this.#roundsDone += 1;
    this.#roundPages = this.#pages;
    if (!outcome.ok) return round.done(outcome);
    const { sentPages, elapsedUs } = outcome.value;
    // The twin's backlog adds to the downtime just as unsent bytes do.
    const bytesPerMs = (sentPages * PAGE_BYTES * 1000) / elapsedUs;
    const loadBytes = Math.ceil(this.#carrier.loadMs() * bytesPerMs);
    const remainingBytes = outcome.value.remainingBytes + loadBytes;
    round.done(succeeded({ ...outcome.value, remainingBytes }));
  }

  #isLoadTooMuch(): boolean {
    return this.#carrier.loadMs() > this.#maxDowntimeMs * LOAD_SHARE;
  }

  /** Extends the round by a delayed pass, so that the twin can catch up. False once extra passes stop helping. */
  #goesOn(round: Round): boolean {
    const loadMs = this.#carrier.loadMs();
    const vainPasses = loadMs < round.leastLoadMs - FEED_GAIN_MS ? 0 : round.vainPasses + 1;
    if (vainPasses > FEED_PASSES_MAX) return false;
    const leastLoadMs = Math.min(loadMs, round.leastLoadMs);
    this.#round = { ...round, endsAtPass: this.#pass + 1, vainPasses, leastLoadMs };
    setTimeout(() => {
      if (!this.#isClosed) this.#carrier.setReading(true);
    }, FEED_PAUSE_MS);
    return true;
  }

  async #report(startedUs: number, stopped: boolean): Promise<RoundReport> {
    this.#info = await queryMigration(this.#qmp);
    const { ram } = this.#info;
    this.#pages = (ram?.normal ?? 0) + (ram?.duplicate ?? 0);
    const sentPages = Math.max(0, this.#pages - this.#roundPages);
    const withBytes = ram?.normal ?? 0;
    this.#carrier.roundEnded(Math.max(0, withBytes - this.#pagesWithBytes));
    this.#pagesWithBytes = withBytes;
    const { waitingBytes } = this.#carrier.counters();
    return {
      sentPages,
      remainingBytes: (ram?.remaining ?? 0) + waitingBytes,
      elapsedUs: Math.max(1, Math.round(nowUs() - startedUs)),
      stopped,
    };
  }

  /** Only one query is pending at a time: a silent QEMU would otherwise fill the QMP queue and block a cancel. */
  #sample(): void {
    if (this.#isSampling) return;
    this.#isSampling = true;
    this.#qmp.execute('query-migrate', {}, (outcome) => {
      this.#isSampling = false;
      if (outcome.ok && !this.#isClosed) this.#info = outcome.value as MigrationInfo;
    });
    // QEMU sends no STOP event for a guest that is already paused, so the state is polled.
    if (this.#halt.isHeld && !this.#hasStopped) this.#lookWhetherItStopped();
  }

  #endedEarly(status: string): void {
    complete(
      () => queryMigration(this.#qmp),
      (outcome) => {
        const why = outcome.ok ? (outcome.value['error-desc'] ?? 'no reason given') : '';
        this.#failed(
          new DwcpError('ERR_DWCP_GUEST_FAILED', `QEMU's migration ${status}: ${why}`, {
            hint: 'The guest goes on here; the log of the destination may say more.',
          }),
        );
      },
    );
  }

  #failed(error: DwcpError): void {
    if (this.#isClosed) return;
    if (this.#leaving !== null) return this.#left(failed(error));
    const round = this.#round;
    this.#round = null;
    if (round === null) this.#onFailure(error);
    else setImmediate(() => round.done(failed(error)));
  }

  #stillRuns(): DwcpError {
    const { name } = this.#guest.reference;
    return new DwcpError('ERR_DWCP_GUEST_STATE', `"${name}" still runs after it was stopped`);
  }

  #pausedMeanwhile(): DwcpError {
    const { name } = this.#guest.reference;
    return new DwcpError('ERR_DWCP_GUEST_STATE', `"${name}" was stopped by somebody else`, {
      hint: 'A guest that stands still needs no post-copy: move it again.',
    });
  }

  #close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    clearInterval(this.#sampling);
    this.#onRoundsOver?.();
    this.#guest.onEvent(() => {});
    this.#carrier.close();
    this.#digests.close();
  }
}

/** Both ends take the direct road, or neither does. */
function streamRoad(
  found: MemoryRoad | null,
  { mayPostcopy = false, mayThrottle = false }: OutgoingOptions,
): MemoryRoad {
  if (found?.road === 'stream') return found;
  const reason =
    mayPostcopy || mayThrottle
      ? `${mayPostcopy ? 'post-copy' : 'throttling'} was allowed, which needs QEMU's own stream`
      : 'the destination offers no direct path: its release is older, or its migrations.directUnderKvm is false';
  return { road: 'stream', reason };
}

function nowUs(): number {
  return performance.now() * 1000;
}
