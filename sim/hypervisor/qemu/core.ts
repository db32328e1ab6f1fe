/** A modelled QEMU's run state, timers and events, on which its commands and migrations build. */
import type { QmpEvent } from '../../../src/ports/vmm/process.ts';
import type { LocalSockets } from '../../transport/bulk/local-socket.ts';
import { GuestProcess, type GuestProcessOptions } from '../guest-process.ts';
import { Monitor } from './monitor.ts';
import { MigrationSettings } from './settings.ts';
import type { MigrationStatus, RunState } from './states.ts';
import { SimThreadThrottle } from './thread-throttle.ts';

export interface QemuOptions {
  /** `-incoming defer`. Every QEMU starts with `-S`. */
  readonly isIncoming?: boolean;
}

export class QemuCore extends GuestProcess {
  readonly sockets: LocalSockets;
  readonly isIncoming: boolean;
  readonly monitor: Monitor = new Monitor(this);
  readonly settings: MigrationSettings = new MigrationSettings();
  readonly threadThrottle: SimThreadThrottle = new SimThreadThrottle(this);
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
  /** The run state while the VM does not run. */
  #pausedRunState: RunState;
  #isShuttingDown = false;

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

  override forgetAgent(): void {
    super.forgetAgent();
    this.monitor.forgetClients();
    this.simHost.world.sometimes('an agent died while it throttled a VM', this.threadThrottle.isOn);
    this.threadThrottle.lift();
    this.onWritten = () => {};
  }

  protected override died(): void {
    this.monitor.close();
    this.onDeath();
  }
}
