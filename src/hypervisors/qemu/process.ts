/**
 * The real implementation of `QemuProcess`, using a QMP socket, signals and the VM's run directory.
 */

import type { GuestReference } from '../../ports/hypervisor.ts';
import type { HandoverStorageControl } from '../../ports/storage-handover.ts';
import type {
  IgnoreSharedGuard,
  PauseCause,
  QemuProcess,
  QmpArguments,
  QmpEvent,
  Throttle,
} from '../../ports/vmm/process.ts';
import { type Completion, DwcpError, failed } from '../../util/errors.ts';
import { completeFromPromise, toDwcpError, toPromise } from '../../util/promised.ts';
import * as processControl from '../process/control.ts';
import { ThreadThrottle } from '../process/thread-throttle.ts';
import { startIgnoreSharedGuard } from '../vmm/direct/ignore-shared-guard.ts';
import { processStorage } from '../vmm/handover/process-storage.ts';
import { openQmp, stderrSuffix, stderrTail } from '../vmm/launch.ts';
import type { Qmp, QmpListener } from '../vmm/qmp.ts';
import { removeRunDirectory } from '../vmm/run-directory.ts';
import { SocketPassingQmp } from './passed-sockets.ts';
import { RunDirectoryRecords } from './run-directory.ts';

/**
 * How long to wait for QEMU to exit after its QMP socket closes. If it is still alive after that,
 * we assume that only the connection was lost.
 */
const EXIT_TIMEOUT_MS = 30_000;

export class RealQemuProcess implements QemuProcess {
  readonly reference: GuestReference;
  readonly storage: HandoverStorageControl;
  readonly runDirectory: string;
  hasDeliveredAllEvents = false;
  readonly #eventListeners = new Set<(event: QmpEvent) => void>();
  readonly #exitListeners = new Set<(error: DwcpError) => void>();
  readonly #qmpListener: QmpListener = {
    onEvent: (event) => {
      for (const listener of [...this.#eventListeners]) listener(event);
    },
    onClose: ({ code, cause }) => {
      // If a write fails other than by a broken pipe, Node drops the unread events.
      const mayHaveUnreadEvents = (cause as NodeJS.ErrnoException | undefined)?.syscall === 'write';
      this.hasDeliveredAllEvents = !mayHaveUnreadEvents && code !== 'ERR_DWCP_PROTOCOL';
      this.#onDisconnected();
    },
  };
  readonly #throttle: ThreadThrottle;
  /** Null if QEMU can open the sockets in its run directory itself. */
  readonly #socketPasser: SocketPassingQmp | null;
  #qmpConnection: Promise<Qmp> | null;
  /** The value of `#qmpConnection`, once a command has gone through it. */
  #readyQmp: Qmp | null = null;
  #isDetached = false;
  #hasExited = false;

  /** `qmp` is null if no connection is open yet. A QEMU that is shut out cannot enter its run directory. */
  constructor(
    reference: GuestReference,
    runDirectory: string,
    qmp: Qmp | null,
    needsPassedSockets = false,
  ) {
    this.reference = reference;
    this.storage = processStorage(reference);
    this.runDirectory = runDirectory;
    this.#throttle = new ThreadThrottle(reference.pid);
    this.#socketPasser = needsPassedSockets ? new SocketPassingQmp(runDirectory) : null;
    qmp?.subscribe(this.#qmpListener);
    this.#qmpConnection = qmp === null ? null : Promise.resolve(qmp);
  }

  /** The shared QMP connection. QEMU allows only one client, and a frozen QEMU answers no new connection. */
  qmp(): Promise<Qmp> {
    if (this.#qmpConnection !== null) return this.#qmpConnection;
    // QEMU accepts one client, so reconnecting would lock out whoever manages the VM next.
    if (this.#isDetached) {
      const what = `this agent no longer manages "${this.reference.name}"`;
      return Promise.reject(
        new DwcpError('ERR_DWCP_CLOSED', what, {
          hint: 'The VM moved to another host, "dwcp vm release" took it out of the control of dwcp, or the agent is stopping. See: dwcp vm list',
        }),
      );
    }
    const opening = openQmp({ path: this.reference.socketPath, ...this.#qmpListener });
    this.#qmpConnection = opening;
    opening.catch(() => {
      this.#qmpConnection = null;
    });
    return opening;
  }

  /** Writes the command at once if it can, so that `cont` waits for nothing else that the caller does. */
  execute(command: string, args: QmpArguments, done: Completion<unknown>): void {
    if (this.#readyQmp !== null) return this.#readyQmp.execute(command, args, done);
    const opening = this.qmp();
    opening.then(
      (qmp) => {
        const socketPasser = this.#socketPasser;
        if (socketPasser !== null)
          return completeFromPromise(() => socketPasser.ask(qmp, command, args), done);
        if (this.#qmpConnection === opening) this.#readyQmp = qmp;
        qmp.execute(command, args, done);
      },
      (error: unknown) => done(failed(toDwcpError(error))),
    );
  }

  onEvent(listener: (event: QmpEvent) => void): () => void {
    this.#eventListeners.add(listener);
    return () => this.#eventListeners.delete(listener);
  }

  onExit(listener: (error: DwcpError) => void): () => void {
    this.#exitListeners.add(listener);
    return () => this.#exitListeners.delete(listener);
  }

  exitError(): DwcpError | null {
    if (processControl.isAlive(this.reference)) return null;
    const { name, pid } = this.reference;
    const what = `QEMU of "${name}" (pid ${pid}) is gone${stderrSuffix(this.runDirectory)}`;
    const error = new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
      hint: "Check QEMU's output, and the kernel log for an out-of-memory kill.",
    });
    if (!this.#hasExited && !this.#isDetached) {
      this.#hasExited = true;
      for (const listener of [...this.#exitListeners]) listener(error);
    }
    return error;
  }

  isFrozen(): boolean {
    return processControl.allThreadsStopped(this.reference);
  }

  freeze(done: Completion<void>): void {
    processControl.freeze(this.reference, done);
  }

  thaw(): void {
    processControl.thaw(this.reference);
  }

  throttle(throttle: Throttle, done: Completion<void>): void {
    this.#throttle.set(throttle, done);
  }

  liftThrottle(): void {
    this.#throttle.lift();
  }

  guardIgnoreShared(): IgnoreSharedGuard {
    return startIgnoreSharedGuard(this.reference.pid, [this.reference.socketPath]);
  }

  kill(done: Completion<void>): void {
    completeFromPromise(async () => {
      await toPromise<void>((killed) => processControl.kill(this.reference, killed));
      this.#disconnect();
      await removeRunDirectory(this.runDirectory);
    }, done);
  }

  detach(): void {
    this.#isDetached = true;
    this.#disconnect();
  }

  logTail(): string {
    return stderrTail(this.runDirectory);
  }

  pauseCause(): PauseCause {
    return new RunDirectoryRecords(this.runDirectory).pauseCause();
  }

  recordPauseCause(cause: PauseCause): void {
    new RunDirectoryRecords(this.runDirectory).recordPauseCause(cause);
  }

  #disconnect(): void {
    this.#socketPasser?.close();
    this.#qmpConnection?.then(
      (qmp) => qmp.close(),
      () => {},
    );
    this.#qmpConnection = null;
    this.#readyQmp = null;
  }

  /**
   * Handles the loss of the QMP connection by polling for QEMU's exit, because a dying QEMU closes
   * its socket before the process ends. Polling continues even if a new connection is attempted
   * meanwhile.
   */
  #onDisconnected(): void {
    this.#socketPasser?.close();
    this.#qmpConnection = null;
    this.#readyQmp = null;
    const { name, pid } = this.reference;
    processControl.pollUntil(
      {
        isSatisfied: () => !processControl.isAlive(this.reference),
        canStillSucceed: () => !this.#isDetached && !this.#hasExited,
      },
      {
        timeoutMs: EXIT_TIMEOUT_MS,
        timeoutMessage: `QEMU of "${name}" (pid ${pid}) is still running`,
      },
      (ended) => {
        if (ended.ok) this.exitError();
      },
    );
  }
}
