/** What a modelled libvirtd knows about one domain, and how calls take turns on it. */
import type {
  DomainId,
  DomainState,
  LifecycleEvent,
  Snapshot,
} from '../../../src/ports/libvirt/daemon.ts';
import type { ExceededThreshold } from '../../../src/ports/write-watch.ts';
import { type Completion, DwcpError, failed } from '../../../src/util/errors.ts';
import type { SimQemu } from '../qemu/qemu.ts';

/** libvirtd's end of a connection. It is open while the agent or a keeper holds the other end. */
export interface Client {
  /** `agent`, and the pids of keepers. */
  readonly holders: Set<'agent' | number>;
  readonly onLost: () => void;
  onEvent?: (event: LifecycleEvent) => void;
  onThreshold?: (domain: DomainId, event: ExceededThreshold) => void;
}

/** A migration's job. `closing`: its connection is gone, and libvirtd resets QEMU's settings. */
export interface Job {
  phase: 'begun' | 'performing' | 'performed' | 'closing' | 'prepared' | 'finishing';
  client: Client;
  isAborted: boolean;
}

/** What a domain needs of its libvirtd. */
interface Daemon {
  readonly status: 'up' | 'hung' | 'down' | 'off';
  readonly cleanupUs: number;
  after(delayUs: number, work: () => void): void;
  drawUs(): number;
}

const JOB_WAIT_US = 30_000_000;
/** How long libvirt waits after its SIGTERM before it sends SIGKILL. */
const TERM_WAIT_US = 10_000_000;

export class SimDomain {
  readonly id: DomainId;
  /** Null for a transient domain. */
  definition: string | null = null;
  liveXml = '';
  autostart = false;
  snapshots: readonly Snapshot[] = [];
  qemu: SimQemu | null = null;
  job: Job | null = null;
  /** The VM was running when its last migration began to copy. */
  wasRunning = false;
  /** The QEMU that has not run since it was restored from a file. */
  restoredQemu: SimQemu | null = null;
  /** A SIGTERM is pending. */
  isAskedToEnd = false;
  /** The hook is running, and every call about the domain waits for it. */
  isLocked = false;
  /** QEMU has exited, and libvirtd still lists the domain as running. */
  isCleaningUp = false;
  readonly #daemon: Daemon;
  /** The calls that wait for QEMU's monitor. */
  readonly #pendingMonitorCalls = new Set<Completion<never>>();
  #lastExit: Pick<DomainState, 'hasCrashed'> = {};
  #waiting: (() => void)[] = [];
  /** While the agent holds QEMU's monitor open: what libvirtd will do once it notices QEMU's end. */
  #hiddenExits: (() => void)[] | null = null;

  constructor(daemon: Daemon, id: DomainId) {
    this.#daemon = daemon;
    this.id = id;
  }

  get state(): DomainState {
    const { qemu, job } = this;
    if (this.isCleaningUp) return { state: 'running', pausedBy: null };
    if (qemu === null) return { state: 'off', pausedBy: null, ...this.#lastExit };
    if (qemu.runs) return { state: 'running', pausedBy: null };
    if (qemu.runState === 'suspended') return { state: 'asleep', pausedBy: null };
    const isSwitched = qemu.runState === 'finish-migrate' || qemu.runState === 'postmigrate';
    const isOwn =
      isIncoming(job) ||
      qemu === this.restoredQemu ||
      qemu.runState === 'prelaunch' ||
      (isSwitched && this.wasRunning);
    return { state: 'paused', pausedBy: isOwn ? 'migration' : 'user' };
  }

  /** `virsh undefine --snapshots-metadata --checkpoints-metadata`. */
  undefine(): void {
    this.definition = null;
    this.autostart = false;
    if (this.qemu === null) this.snapshots = [];
  }

  /** Runs `work` as soon as `isFree` holds. Call `changed` whenever it may have come to hold. */
  when(isFree: () => boolean, work: () => void): void {
    if (isFree()) work();
    else this.#waiting.push(() => this.when(isFree, work));
  }

  changed(): void {
    for (const retry of this.#waiting.splice(0)) retry();
  }

  /** Waits up to 30 s for the calls before it. A call that `modifies` also waits for a migration. */
  enqueueCall(modifies: boolean, done: Completion<never>, work: () => void): void {
    let isOver = false;
    const once = (run: () => void) => (): void => {
      if (isOver) return;
      isOver = true;
      run();
    };
    const isBlockedByJob = (): boolean => (modifies ? this.job !== null : isIncoming(this.job));
    this.when(
      () => isOver || (this.#pendingMonitorCalls.size === 0 && !isBlockedByJob()),
      once(work),
    );
    if (isOver) return;
    const timeOut = () =>
      done(refusal('Timed out during operation: cannot acquire state change lock'));
    this.#daemon.after(JOB_WAIT_US, once(timeOut));
  }

  /**
   * Runs `work` in QEMU's monitor. That waits without limit for a frozen QEMU, and happens even if
   * libvirtd has died meanwhile. Only `then` is libvirtd's.
   */
  ask<T>(done: Completion<never>, work: (qemu: SimQemu) => T, then: (answer: T) => void): void {
    const { qemu } = this;
    if (qemu === null) return done(notRunningError());
    const call: Completion<never> = (outcome) => done(outcome);
    this.#pendingMonitorCalls.add(call);
    qemu.monitor.submit(this.#daemon.drawUs(), () => {
      const answer = work(qemu);
      qemu.answer(() => {
        if (!this.#pendingMonitorCalls.delete(call)) return;
        then(answer);
        this.changed();
      });
    });
  }

  endJob(): void {
    this.job = null;
    this.changed();
  }

  /** SIGTERM, which a frozen QEMU does not see, and then SIGKILL. */
  terminate(then: () => void): void {
    const { qemu } = this;
    if (qemu === null) return then();
    this.isAskedToEnd = true;
    this.releaseMonitor();
    qemu.after(this.#daemon.drawUs(), () => qemu.kill());
    this.#daemon.after(TERM_WAIT_US, () => qemu.kill());
    this.when(() => this.qemu !== qemu && !this.isCleaningUp, then);
  }

  holdMonitor(): () => void {
    this.#hiddenExits = [];
    return () => this.releaseMonitor();
  }

  releaseMonitor(): void {
    const hiddenExits = this.#hiddenExits ?? [];
    this.#hiddenExits = null;
    for (const notice of hiddenExits) notice();
  }

  onQemuDeath(notice: () => void): void {
    if (this.#hiddenExits === null) notice();
    else this.#hiddenExits.push(notice);
  }

  exited(): void {
    this.#lastExit = { hasCrashed: !this.isAskedToEnd && !this.qemu?.hasShutDown };
    this.qemu = null;
    this.job = null;
    this.isAskedToEnd = false;
    this.#beginCleanup();
    const asking = [...this.#pendingMonitorCalls];
    this.#pendingMonitorCalls.clear();
    for (const done of asking) done(refusal('QEMU unexpectedly closed the monitor'));
    this.changed();
  }

  #beginCleanup(): void {
    const { cleanupUs, status } = this.#daemon;
    if (cleanupUs === 0 || status !== 'up') return;
    this.isCleaningUp = true;
    this.#daemon.after(cleanupUs, () => {
      this.isCleaningUp = false;
      this.changed();
    });
  }

  /** libvirtd has died. The job stays, as it does in the domain's status file. */
  forgetCalls(): void {
    this.#pendingMonitorCalls.clear();
    this.#waiting = [];
    this.isLocked = false;
    this.releaseMonitor();
    this.isCleaningUp = false;
  }
}

export function isIncoming(job: Job | null): boolean {
  return job?.phase === 'prepared' || job?.phase === 'finishing';
}

export function refusal(message: string): ReturnType<typeof failed<never>> {
  return failed(new DwcpError('ERR_DWCP_GUEST_STATE', message));
}

export function notRunningError(): ReturnType<typeof refusal> {
  return refusal('Requested operation is not valid: domain is not running');
}
