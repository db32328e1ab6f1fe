/**
 * Seeded faults of QEMU and its monitor. They are injected when the driver sends a command or the
 * migration status changes, because a fault at a random time seldom hits a switchover.
 */
import type { SimHost } from '../../world/world.ts';
import type { GuestLog } from '../guest-log.ts';
import type { SimQemu } from './qemu.ts';

/** Each text names both the fault's injection point (`buggify`) and the probe that reports it. */
export const QEMU_FAULTS = {
  silence: 'a QEMU was silent for longer than the time-out',
  lateAnswer: 'a QMP answer came long after its event',
  destinationDeath: 'a destination QEMU died',
  operatorPause: 'an operator paused a migrating VM',
  slowMemory: 'a QEMU read its memory slowly',
  oldRelease: 'a QEMU was of an old release',
  nestedGuest: 'a migrating VM started a nested guest',
  fullDisk: 'a note in the run directory could not be written',
} as const;
export type QemuFault = keyof typeof QEMU_FAULTS;

/**
 * Called at every opportunity, so that a scenario can stop the faults. `often` injects the fault
 * even if the seed has not enabled its `buggify` site.
 */
export type AllowsFault = (fault: QemuFault) => boolean | 'often';

/** Lasts for one or two QMP time-outs of 10 s each. */
const SILENCE_US = [10_100_000, 24_000_000] as const;
/**
 * Lasts for two time-outs: the first aborts the migration, and the second hits the attempt to
 * resume the VM.
 */
const LONG_SILENCE_US = [20_500_000, 24_000_000] as const;
/** After one of these commands on the source, the VM stays paused until dwcp resumes it. */
const WHILE_PAUSED: ReadonlySet<string> = new Set([
  'stop',
  'migrate-continue',
  'migrate-start-postcopy',
]);
const LATE_ANSWER_US = [5_000, 1_500_000] as const;
const SOON_US = [0, 4_000] as const;
const OPERATOR_PAUSE_US = [500, 2_000_000] as const;
const SLOW_PAGE_US = [500, 5_000] as const;

export class QemuFaults {
  readonly #host: SimHost;
  readonly #log: GuestLog;
  readonly #allows: AllowsFault;
  /** Forces the next write to the run directory to fail. */
  isDiskFull = false;

  constructor(host: SimHost, log: GuestLog, allows: AllowsFault) {
    this.#host = host;
    this.#log = log;
    this.#allows = allows;
  }

  started(qemu: SimQemu): void {
    if (this.#shouldInject('slowMemory', 1)) qemu.pageUs = this.#draw(SLOW_PAGE_US);
    qemu.isOld = this.#shouldInject('oldRelease', 1);
    qemu.onStatus = (status) => {
      if (status === 'failed') this.#maybeSilence(qemu, 2);
      this.#disturb(qemu);
    };
  }

  beforeCommand(qemu: SimQemu, command: string): void {
    const isQuery = command.startsWith('query-');
    if (WHILE_PAUSED.has(command)) this.#maybeSilence(qemu, 1, LONG_SILENCE_US);
    else this.#maybeSilence(qemu, isQuery ? 100 : 10);
    if (!isQuery) this.#disturb(qemu);
  }

  answerDelayUs(command: string): number {
    const oneIn = command.startsWith('query-') ? 30 : 2;
    return this.#shouldInject('lateAnswer', oneIn) ? this.#draw(LATE_ANSWER_US) : 0;
  }

  /** Called before a write to the run directory. May throw ENOSPC. */
  beforeRecordWrite(): void {
    const { isDiskFull } = this;
    this.isDiskFull = false;
    if (isDiskFull || this.#shouldInject('fullDisk', 3))
      throw new Error('ENOSPC: no space left on device');
  }

  #maybeSilence(
    qemu: SimQemu,
    oneIn: number,
    rangeUs: readonly [number, number] = SILENCE_US,
  ): void {
    if (this.#shouldInject('silence', oneIn)) qemu.monitor.silence(this.#draw(rangeUs));
  }

  #disturb(qemu: SimQemu): void {
    const isArriving = qemu.isIncoming && qemu.sending === null && qemu.receiving !== null;
    if (isArriving && this.#shouldInject('destinationDeath', 4)) {
      qemu.after(this.#draw(SOON_US), () => this.#kill(qemu));
    }
    if (qemu.runs && this.#shouldInject('nestedGuest', 8)) qemu.isNesting = true;
    if (qemu.runs && this.#shouldInject('operatorPause', 4)) {
      qemu.after(this.#draw(SOON_US), () => this.#pause(qemu));
    }
  }

  #kill(qemu: SimQemu): void {
    const history = this.#log.vm(qemu.vm);
    if (qemu.instance >= (history.last?.instance ?? 0)) {
      history.lostBecause = `a fault killed its process on ${qemu.host}`;
    }
    qemu.kill();
  }

  /**
   * Pauses the VM as an operator would, and resumes it later unless a migration has taken control
   * of it.
   */
  #pause(qemu: SimQemu): void {
    if (!qemu.runs) return;
    const history = this.#log.vm(qemu.vm);
    qemu.run('stop');
    history.isPausedByOperator = true;
    qemu.after(this.#draw(OPERATOR_PAUSE_US), () => {
      if (qemu.runState !== 'paused' || !history.isPausedByOperator) return;
      history.isPausedByOperator = false;
      qemu.run('cont');
    });
  }

  /**
   * `buggify` fires on one call in four, which is too often for most faults here, so `oneIn` lowers
   * the rate.
   */
  #shouldInject(fault: QemuFault, oneIn: number): boolean {
    const { world } = this.#host;
    const allowed = this.#allows(fault);
    if (!allowed || this.#draw([1, oneIn]) > 1) return false;
    const strikes =
      allowed === 'often' ? this.#draw([1, 2]) === 1 : world.buggify(QEMU_FAULTS[fault]);
    world.sometimes(QEMU_FAULTS[fault], strikes);
    return strikes;
  }

  #draw([min, max]: readonly [number, number]): number {
    return this.#host.random('qemu faults').between(min, max);
  }
}
