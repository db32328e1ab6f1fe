/**
 * The model of a QEMU 10 process: its run state and its parts. `test/qmp-behaviour/` compares it
 * with a real QEMU.
 */
import type { QmpArguments, QmpEvent } from '../../../src/ports/vmm/process.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../src/util/errors.ts';
import type { LocalSockets } from '../../transport/bulk/local-socket.ts';
import { BLOCK_COMMANDS } from '../disk/block-commands.ts';
import { refusal } from '../disk/block-node.ts';
import { GuestProcess, type GuestProcessOptions } from '../guest-process.ts';
import type { Commands } from './command.ts';
import { commandsOf } from './commands.ts';
import { Monitor } from './monitor.ts';
import type { Receiving } from './receiving.ts';
import type { Sending } from './sending.ts';
import { MigrationSettings } from './settings.ts';
import type { MigrationStatus, RunState } from './states.ts';
import { SimThreadThrottle } from './thread-throttle.ts';

export interface QemuOptions {
  /** `-incoming defer`. Every QEMU starts with `-S`. */
  readonly isIncoming?: boolean;
}

export class SimQemu extends GuestProcess {
  readonly sockets: LocalSockets;
  readonly isIncoming: boolean;
  readonly monitor: Monitor = new Monitor(this);
  readonly settings: MigrationSettings = new MigrationSettings();
  readonly threadThrottle: SimThreadThrottle = new SimThreadThrottle(this);
  /** The latest migration in each direction. */
  sending: Sending | null = null;
  receiving: Receiving | null = null;
  /** True if `cont` arrived before the incoming migration's device state. */
  autostart = false;
  ignoresPowerButton = false;
  /** The guest has powered itself off, as opposed to being killed. */
  hasShutDown = false;
  /** A release before 9.1, which knows neither `exit-on-error` nor `blockdev-set-active`. */
  isOld = false;
  /** `-no-shutdown`: the process outlives its guest's shutdown. */
  outlivesShutdown = false;
  /** The time that a migration needs to read one page. At a few milliseconds pre-copy does not converge. */
  pageUs = 32;
  /** The last lines of QEMU's output. */
  output = '';
  /**
   * Called once the whole migration stream is written. The real agent detects this by parsing the
   * stream.
   */
  onWritten: () => void = () => {};
  /** Called at each change of a migration's status, in either direction. */
  onStatus: (status: MigrationStatus) => void = () => {};
  /** The same for the libvirtd that manages this QEMU, which also hears of its exit. */
  onManagedStatus: () => void = () => {};
  onDeath: () => void = () => {};
  onRunningChanged: () => void = () => {};
  readonly #commands: Commands = commandsOf(this);
  /** The run state while the VM does not run. */
  #pausedRunState: RunState;
  #isShuttingDown = false;
  readonly #untilThawed: (() => void)[] = [];

  constructor(options: GuestProcessOptions & QemuOptions, sockets: LocalSockets) {
    super(options);
    this.sockets = sockets;
    this.block.onThreshold = ({ thresholdBytes, excessBytes }, node) =>
      this.emit('BLOCK_WRITE_THRESHOLD', {
        'node-name': node,
        'write-threshold': thresholdBytes,
        'amount-exceeded': excessBytes,
      });
    this.isIncoming = options.isIncoming ?? false;
    this.#pausedRunState = this.isIncoming ? 'inmigrate' : 'prelaunch';
  }

  get runState(): RunState {
    return this.runs ? 'running' : this.#pausedRunState;
  }

  get hasUnsentDeviceState(): boolean {
    return this.sending?.hasUnsentDeviceState ?? false;
  }

  /** Runs a command at once, as an operator's own monitor would. The process must be alive and not frozen. */
  run(name: string, args: QmpArguments = {}): Outcome<unknown> {
    try {
      this.catchUp();
      // QEMU drains all of its disks for a transaction, even an empty one.
      if (name === 'transaction') this.ram?.drain();
      const blockCommand = BLOCK_COMMANDS.get(name);
      if (blockCommand !== undefined) return succeeded(blockCommand(this.block, args));
      const command = this.#commands[name];
      if (command === undefined) throw refusal(`The command ${name} has not been found`);
      return succeeded(command(args) ?? {});
    } catch (error) {
      if (!(error instanceof DwcpError)) throw error;
      return failed(refusal(`QEMU refused ${name}: ${error.message}`));
    }
  }

  /** Changes the run state, and emits RESUME or STOP if the VM starts or stops running. */
  enter(state: RunState): void {
    if (state === 'finish-migrate' && this.runState === 'restore-vm')
      return this.exit("invalid runstate transition: 'restore-vm' -> 'finish-migrate'");
    const runs = state === 'running';
    if (!runs) this.#pausedRunState = state;
    if (runs === this.runs) return;
    this.setRunning(runs);
    this.emit(runs ? 'RESUME' : 'STOP');
    this.onRunningChanged();
    if (runs && this.#isShuttingDown) this.after(this.operationUs, () => this.shutDown());
  }

  /** The guest powers itself off. A paused guest does so when it runs again. */
  shutDown(): void {
    this.#isShuttingDown = !this.runs;
    if (!this.runs) return;
    this.hasShutDown = true;
    this.emit('SHUTDOWN', { guest: true, reason: 'guest-shutdown' });
    if (this.outlivesShutdown) this.enter('shutdown');
    else this.kill();
  }

  exit(output: string): void {
    this.output = output;
    this.kill();
  }

  emit(name: string, data: QmpEvent['data'] = {}): void {
    this.monitor.emit({ name, data });
  }

  migrationChanged(status: MigrationStatus): void {
    if (this.settings.has('events')) this.emit('MIGRATION', { status });
    this.onStatus(status);
    this.onManagedStatus();
  }

  /** Sets a timer inside QEMU, which still fires if the agent dies. */
  after(delayUs: number, work: () => void): void {
    const { world, name } = this.simHost;
    world.schedule(world.nowUs + delayUs, 'qemu', name, null, () => this.whenThawed(work));
  }

  /**
   * Runs `work` now, or after the thaw if the process is frozen. Drops it if the process is dead.
   */
  whenThawed(work: () => void): void {
    if (!this.isAlive) return;
    if (this.isFrozen) this.#untilThawed.push(work);
    else work();
  }

  override forgetAgent(): void {
    super.forgetAgent();
    this.monitor.forgetClients();
    this.simHost.world.sometimes('an agent died while it throttled a VM', this.threadThrottle.isOn);
    this.threadThrottle.lift();
    this.onWritten = () => {};
  }

  protected override touchedMissing(page: number): void {
    this.receiving?.requestPage(page);
  }

  protected override thawed(): void {
    for (const work of this.#untilThawed.splice(0)) this.whenThawed(work);
  }

  protected override died(): void {
    this.sending?.close();
    this.receiving?.close();
    this.monitor.close();
    this.onDeath();
  }
}
