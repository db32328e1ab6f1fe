/** The real twin of `LeavingQemu`: QMP commands, signals and the kernel's tracking of writes. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import type { OutgoingMigration, OutgoingOptions } from '../../../ports/hypervisor.ts';
import type { QmpEvent } from '../../../ports/qemu/process.ts';
import { type Completion, DwcpError, succeeded } from '../../../util/errors.ts';
import { complete, promised } from '../../../util/promised.ts';
import { nativePageHost } from '../../memory/page-host.ts';
import * as fence from '../../process-fence.ts';
import { readRamBlocks } from '../checks/ram-blocks.ts';
import type { QemuGuest } from '../guest.ts';
import { isRunning, leaveSharedRamOut, prepareMigration, queryMigration } from '../migrate.ts';
import type { Qmp } from '../qmp.ts';
import { Halt, noteStanding } from '../standing.ts';
import { DirectOutgoing } from './outgoing.ts';
import { findRam, holesOf, type RamFile, trackRam } from './ram-files.ts';
import type { LeavingQemu } from './shared-ram.ts';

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
  await prepareMigration(qmp, 'source');
  await qmp.ask('migrate-set-parameters', {
    'max-bandwidth': 0,
    'downtime-limit': OWN_MEMORY_MS,
  });
  const ram = await findRam(qmp, guest.reference.pid);
  if ('reason' in ram) throw new DwcpError('ERR_DWCP_GUEST_STATE', ram.reason);
  const halt = await Halt.of(qmp, guest.runDirectory);
  return new DirectOutgoing(new QmpLeavingQemu({ guest, qmp, options }, halt, ram.files), options);
}

class QmpLeavingQemu implements LeavingQemu {
  readonly memory: LeavingQemu['memory'];
  readonly devicesPath: string;
  readonly #guest: QemuGuest;
  readonly #qmp: Qmp;
  readonly #halt: Halt;
  readonly #launch: OutgoingOptions['launch'];
  /** A check that runs beside one step, to spare downtime, and that the next step awaits. */
  #check: Promise<void> = Promise.resolve();
  #listener: ((error: DwcpError | null) => void) | null = null;
  #watch: NodeJS.Timeout | undefined;

  constructor({ guest, qmp, options }: Parts, halt: Halt, ram: readonly RamFile[]) {
    this.#guest = guest;
    this.#qmp = qmp;
    this.#halt = halt;
    this.#launch = options.launch;
    this.devicesPath = join(guest.runDirectory, `out-${options.transferId.toString(36)}`);
    // Until the devices go nobody connects, and an agent that died before that left its socket.
    rmSync(this.devicesPath, { force: true });
    this.memory = {
      guestName: guest.reference.name,
      host: nativePageHost,
      settle: (done) => this.#settle(done),
      holes: () => holesOf(ram),
      ...trackRam(guest.reference.pid, ram),
    };
  }

  get isHeld(): boolean {
    return this.#halt.isHeld;
  }

  listen(listener: (error: DwcpError | null) => void): void {
    this.#listener = listener;
    this.#guest.onEvent((event) => this.#happened(event));
  }

  checkUnchanged(done: Completion<void>): void {
    complete(async () => {
      await Promise.all([this.#halt.changed(), this.#guest.checkUnchanged(this.#launch)]);
    }, done);
  }

  stop(): void {
    // A QEMU that hangs sends no event, and only a command's time-out shows the hang.
    this.#watch = setInterval(() => {
      this.#qmp.execute('query-status', {}, (said) => {
        if (!said.ok && this.#watch !== undefined) this.#tell(said.error);
      });
    }, WATCH_EVERY_MS);
    const migrate = async (): Promise<void> => {
      await leaveSharedRamOut(this.#qmp);
      if (this.#listener === null) return;
      await this.#qmp.ask('migrate', { uri: `unix:${this.devicesPath}` });
    };
    complete(migrate, (outcome) => {
      if (!outcome.ok) this.#tell(outcome.error);
    });
  }

  sendDevices(done: Completion<void>): void {
    complete(async () => {
      await this.#check;
      if (this.#listener === null) {
        const what = `the move of "${this.#guest.reference.name}" was aborted`;
        throw new DwcpError('ERR_DWCP_CANCELLED', what);
      }
      await this.#qmp.ask('migrate-continue', { state: 'pre-switchover' });
      // QEMU lets go of its disks now, so nobody changes them after this check.
      this.#checkMeanwhile(this.#guest.checkUnchanged(this.#launch));
    }, done);
  }

  freeze(done: Completion<void>): void {
    complete(async () => {
      if (await isRunning(this.#qmp)) {
        const what = `"${this.#guest.reference.name}" still runs after it was stopped`;
        throw new DwcpError('ERR_DWCP_GUEST_STATE', what);
      }
      await this.#check;
      await promised<void>((frozen) => fence.freeze(this.#guest.reference, frozen));
    }, done);
  }

  giveBack(done: Completion<void>): void {
    complete(async () => {
      fence.thaw(this.#guest.reference);
      await this.#guest.giveBack();
      noteStanding(this.#guest.runDirectory, 'own');
    }, done);
  }

  kill(done: Completion<void>): void {
    this.#guest.kill(done);
  }

  close(): void {
    this.#listener = null;
    clearInterval(this.#watch);
    this.#guest.onEvent(() => {});
  }

  #tell(error: DwcpError | null): void {
    clearInterval(this.#watch);
    this.#watch = undefined;
    this.#listener?.(error);
  }

  #checkMeanwhile(check: Promise<void>): void {
    this.#check = check;
    check.catch(() => {});
  }

  /** QEMU drains all of its disks for a transaction, even an empty transaction. */
  #settle(done: Completion<void>): void {
    this.#qmp.execute('transaction', { actions: [] }, (outcome) =>
      done(outcome.ok ? succeeded(undefined) : outcome),
    );
  }

  async #requireLeftOut(): Promise<void> {
    const { ram } = await queryMigration(this.#qmp);
    const sharedBytes = this.memory.region.sizeBytes;
    if (ram === undefined || ram.total < sharedBytes) return;
    // Video memory may be larger than the RAM. The margin is for ACPI tables, which the list of blocks leaves out.
    const sizes = Object.values(await readRamBlocks(this.#qmp));
    const otherBytes = sizes.reduce((sum, bytes) => sum + bytes, -sharedBytes);
    if (ram.total < otherBytes + sharedBytes / 2) return;
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', 'this QEMU sends shared memory all the same', {
      hint: 'Please report its version; with private memory the guest moves within its stream.',
    });
  }

  #happened({ name, data }: QmpEvent): void {
    if (name !== 'MIGRATION') return;
    const status = data['status'];
    if (status === 'pre-switchover') {
      this.#checkMeanwhile(this.#requireLeftOut());
      return this.#tell(null);
    }
    if (status !== 'failed' && status !== 'cancelled') return;
    complete(
      () => queryMigration(this.#qmp),
      (outcome) => {
        const why = outcome.ok ? (outcome.value['error-desc'] ?? 'no reason given') : '';
        const hint = 'The guest goes on here; the log of the destination may say more.';
        const what = `QEMU's migration ${status}: ${why}`;
        this.#tell(new DwcpError('ERR_DWCP_GUEST_FAILED', what, { hint }));
      },
    );
  }
}
