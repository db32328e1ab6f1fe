/**
 * The source's end of moving a QEMU guest whose RAM is a shared file: our own engine keeps the file's twin equal, and
 * QEMU's stream carries its devices only. In this order, since any other loses writes:
 *
 *   [scan and protect, let devices' writes land, read]*  ->  QEMU stops its guest and waits  ->  last scan, last pages
 *     -> devices, loaded at the other host -> freeze
 */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import type { NativeRegion } from '../../../native.ts';
import type {
  OutgoingMigration,
  OutgoingOptions,
  RoundReport,
  TransferProgress,
} from '../../../ports/hypervisor.ts';
import { pagesTransferId } from '../../../protocols/qemu/staging.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../util/errors.ts';
import { complete, promised } from '../../../util/promised.ts';
import { nativePageHost } from '../../memory/page-host.ts';
import { PageRounds } from '../../page-rounds.ts';
import * as fence from '../../process-fence.ts';
import { type Carrier, passThrough } from '../carrier.ts';
import type { QemuGuest } from '../guest.ts';
import { isRunning, prepareMigration, queryMigration } from '../migrate.ts';
import type { Qmp, QmpEvent } from '../qmp.ts';
import { Halt, noteStanding } from '../standing.ts';
import { findRam, holesOf, type RamFile, trackRam } from './ram-files.ts';

/** QEMU's downtime limit for the rest of the other memory, such as a screen's. */
const OWN_MEMORY_MS = 20;
const WATCH_EVERY_MS = 5_000;

interface Parts {
  readonly guest: QemuGuest;
  readonly qmp: Qmp;
  readonly options: OutgoingOptions;
}

export async function openDirectOutgoing({
  guest,
  qmp,
  options,
}: Parts): Promise<OutgoingMigration> {
  await prepareMigration(qmp, 'source', { isDirect: true });
  await qmp.ask('migrate-set-parameters', {
    'max-bandwidth': 0,
    'downtime-limit': OWN_MEMORY_MS,
  });
  const ram = await findRam(qmp, guest.reference.pid);
  if ('reason' in ram) throw new DwcpError('ERR_DWCP_GUEST_STATE', ram.reason);
  const halt = await Halt.of(qmp, guest.runDirectory);
  return new DirectOutgoing({ guest, qmp, options }, halt, ram.files);
}

class DirectOutgoing implements OutgoingMigration {
  readonly #guest: QemuGuest;
  readonly #qmp: Qmp;
  readonly #halt: Halt;
  readonly #region: NativeRegion;
  readonly #rounds: PageRounds;
  readonly #devices: Carrier;
  readonly #socketPath: string;
  readonly #launch: OutgoingOptions['launch'];
  readonly #onRoundsOver: OutgoingOptions['onRoundsOver'];
  readonly #onFailure: (error: DwcpError) => void;
  /** Whether it leaves as what its twin was made from. */
  #unchanged: Promise<void> = Promise.resolve();
  /** Waits for QEMU to stand still before its devices go. */
  #stopping: Completion<void> | null = null;

  constructor({ guest, qmp, options }: Parts, halt: Halt, ram: readonly RamFile[]) {
    this.#guest = guest;
    this.#qmp = qmp;
    this.#halt = halt;
    this.#launch = options.launch;
    this.#onFailure = options.onFailure;
    this.#onRoundsOver = options.onRoundsOver;
    const { transferId, epoch, link, profile } = options;
    const { pid, name } = guest.reference;
    const memory = trackRam(pid, ram);
    this.#region = memory.region;
    const sparse = { holes: () => holesOf(ram), isPeerEmpty: options.endpoint['isEmpty'] === true };
    const settle = (done: Completion<void>): void => this.#settle(done);
    const onFailure = (error: DwcpError): void => this.#stopped(error);
    this.#rounds = new PageRounds(
      { guestName: name, host: nativePageHost, ...memory, settle, ...sparse },
      { link, epoch, profile, transferId: pagesTransferId(transferId), onFailure },
    );
    this.#socketPath = join(guest.runDirectory, `out-${transferId.toString(36)}`);
    try {
      // Until the devices go nobody connects, and an agent that died before that left its socket.
      rmSync(this.#socketPath, { force: true });
      this.#devices = passThrough({
        link,
        transferId,
        epoch,
        profile,
        onFailure,
        listenPath: this.#socketPath,
        onWritten: () => {},
      });
    } catch (error) {
      this.#rounds.close();
      throw error;
    }
    guest.onEvent((event) => this.#happened(event));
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
    setImmediate(() => done(failed(new DwcpError('ERR_DWCP_UNSUPPORTED', what))));
  }

  progress(): TransferProgress {
    const pages = this.#rounds.progress();
    return { ...pages, wireBytes: pages.wireBytes + this.#devices.counters().wireBytes };
  }

  stopAndCopy(done: Completion<RoundReport>): void {
    this.#onRoundsOver?.();
    complete(async () => {
      // An operator may have paused the guest during the rounds, or plugged a device in.
      await Promise.all([this.#halt.changed(), this.#guest.checkUnchanged(this.#launch)]);
      await promised<void>((stopped) => this.#stop(stopped));
      const sent = promised<RoundReport>((landed) =>
        this.#rounds.lastRound(this.#unlessLost(landed)),
      );
      const [report] = await Promise.all([sent, this.#requireLeftOut()]);
      if (this.#rounds.isClosed) throw this.#rounds.aborted();
      await this.#qmp.ask('migrate-continue', { state: 'pre-switchover' });
      // While the devices load; nobody changes its disks any more, which QEMU lets go of now.
      this.#unchanged = this.#guest.checkUnchanged(this.#launch);
      this.#unchanged.catch(() => {});
      return { ...report, isHeld: this.#halt.isHeld };
    }, done);
  }

  /** The device state must be at the other host already: a frozen QEMU cannot send it. */
  fence(done: Completion<void>): void {
    complete(async () => {
      if (await isRunning(this.#qmp)) {
        const what = `"${this.#guest.reference.name}" still runs after it was stopped`;
        throw new DwcpError('ERR_DWCP_GUEST_STATE', what);
      }
      await this.#unchanged;
      await promised<void>((frozen) => fence.freeze(this.#guest.reference, frozen));
    }, done);
  }

  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    this.#rounds.digests(firstPage, pageCount, done);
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
    if (!this.#rounds.isClosed) this.#devices.writeReturn(bytes);
  }

  /** A round that read a lost file has sent zeros in the place of the guest's memory. */
  #unlessLost(done: Completion<RoundReport>): Completion<RoundReport> {
    return (outcome) => {
      if (!this.#region.isLost) return done(outcome);
      const what = `a RAM file of "${this.#guest.reference.name}" was truncated, or its file system is full`;
      const hint = 'Check the size of mem-path, and the room there with df. The guest stays here.';
      done(failed(new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint })));
    };
  }

  /** QEMU drains all of its disks for a transaction, even an empty transaction. */
  #settle(done: Completion<void>): void {
    this.#qmp.execute('transaction', { actions: [] }, (outcome) =>
      done(outcome.ok ? succeeded(undefined) : outcome),
    );
  }

  /** By itself QEMU stops its guest, drains the disks and only then says so. */
  #stop(done: Completion<void>): void {
    if (this.#rounds.isClosed) return done(failed(this.#rounds.aborted()));
    // A QEMU that hangs sends no event, and only a command's time-out shows the hang.
    const watch = setInterval(() => {
      this.#qmp.execute('query-status', {}, (said) => {
        if (!said.ok && this.#stopping !== null) this.#stopped(said.error);
      });
    }, WATCH_EVERY_MS);
    this.#stopping = (outcome) => {
      clearInterval(watch);
      done(outcome);
    };
    this.#qmp.execute('migrate', { uri: `unix:${this.#socketPath}` }, (outcome) => {
      if (!outcome.ok) this.#stopped(outcome.error);
    });
  }

  /** With an error: it will not, or what went before is void. */
  #stopped(error: DwcpError | null): void {
    const done = this.#stopping;
    this.#stopping = null;
    if (done !== null) done(error === null ? succeeded(undefined) : failed(error));
    else if (error !== null && !this.#rounds.isClosed) this.#onFailure(error);
  }

  async #requireLeftOut(): Promise<void> {
    const { ram } = await queryMigration(this.#qmp);
    if (ram === undefined || ram.total < this.#region.sizeBytes) return;
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', 'this QEMU sends shared memory all the same', {
      hint: 'Please report its version; with private memory the guest moves within its stream.',
    });
  }

  #happened({ name, data }: QmpEvent): void {
    if (name !== 'MIGRATION') return;
    const status = data['status'];
    if (status === 'pre-switchover') return this.#stopped(null);
    if (status !== 'failed' && status !== 'cancelled') return;
    complete(
      () => queryMigration(this.#qmp),
      (outcome) => {
        const why = outcome.ok ? (outcome.value['error-desc'] ?? 'no reason given') : '';
        const hint = 'The guest goes on here; the log of the destination may say more.';
        const what = `QEMU's migration ${status}: ${why}`;
        this.#stopped(new DwcpError('ERR_DWCP_GUEST_FAILED', what, { hint }));
      },
    );
  }

  #close(): void {
    if (this.#rounds.isClosed) return;
    const error = this.#rounds.aborted();
    this.#rounds.close();
    this.#stopped(error);
    this.#onRoundsOver?.();
    this.#guest.onEvent(() => {});
    this.#devices.close();
  }
}
