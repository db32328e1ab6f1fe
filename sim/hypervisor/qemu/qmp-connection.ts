/** One agent's QMP connection to a modelled QEMU: latency in both directions, order, and time-outs. */
import type { Timer } from '../../../src/ports/clock.ts';
import type { QmpArguments, QmpEvent } from '../../../src/ports/vmm/process.ts';
import { type Completion, DwcpError, failed, type Outcome } from '../../../src/util/errors.ts';
import type { HostGuests } from '../host-guests.ts';
import type { MonitorClient } from './monitor.ts';
import type { SimQemu } from './qemu.ts';

const TO_QEMU_US = [30, 1_500] as const;
const TO_AGENT_US = [20, 1_500] as const;
/** The limits of the real connection. */
const TIMEOUT_US = 10_000_000;
const PENDING_MAX = 64;

export interface ConnectionListener {
  readonly onEvent: (event: QmpEvent) => void;
  /** Called when the connection ends for any reason other than `close`. */
  readonly onLost: (wasOpen: boolean) => void;
}

interface Request {
  readonly command: string;
  readonly args: QmpArguments;
  readonly done: Completion<unknown>;
  timer: Timer | null;
}

export class QmpConnection implements MonitorClient {
  readonly #guests: HostGuests;
  readonly #qemu: SimQemu;
  readonly #listener: ConnectionListener;
  readonly #pending = new Set<Request>();
  /** Answers and events that QEMU has written and the agent has not read yet. */
  readonly #unread: { readonly read: () => void; isDue: boolean }[] = [];
  readonly #greetingTimer: Timer;
  #phase: 'opening' | 'open' | 'closed' = 'opening';
  /** World time before which the agent reads nothing. */
  #stalledUntilUs = 0;
  /** The last command asked for the run state, and the VM was running. */
  #hasJustSeenItRun = false;

  constructor(guests: HostGuests, qemu: SimQemu, listener: ConnectionListener) {
    this.#guests = guests;
    this.#qemu = qemu;
    this.#listener = listener;
    this.#greetingTimer = this.#timeOut('the greeting', (error) => this.#lose(error));
    if (qemu.isAlive) qemu.monitor.connect(this);
    else this.closed();
  }

  execute(command: string, args: QmpArguments, done: Completion<unknown>): void {
    if (this.#pending.size >= PENDING_MAX) {
      const what = `${PENDING_MAX} QMP commands are already waiting`;
      // This is a bug: an agent that fills the queue of an unresponsive QEMU can no longer send the
      // command that resumes the VM.
      if (this.#guests.faults !== null) this.#guests.host.world.violate('qmp-queue', what);
      return this.#guests.answer(done, () => failed(new DwcpError('ERR_DWCP_LIMIT', what)));
    }
    const request: Request = { command, args, done, timer: null };
    this.#pending.add(request);
    if (this.#phase === 'open') this.#send(request);
  }

  close(): void {
    this.#end(new DwcpError('ERR_DWCP_CLOSED', `${this.#path} was closed by us`));
  }

  greeted(): void {
    this.#toAgent(() => {
      this.#phase = 'open';
      this.#greetingTimer.cancel();
      for (const request of this.#pending) this.#send(request);
    });
  }

  deliverEvent(event: QmpEvent): void {
    this.#toAgent(() => this.#listener.onEvent(event));
  }

  closed(): void {
    const what = `the QMP connection ${this.#path} was lost`;
    this.#toAgent(() => this.#lose(new DwcpError('ERR_DWCP_GUEST_FAILED', what)));
  }

  get #path(): string {
    return this.#qemu.reference.socketPath;
  }

  #send(request: Request): void {
    const { command, args } = request;
    const { host, faults } = this.#guests;
    const { incarnation } = host;
    request.timer = this.#timeOut(command, (error) => this.#finish(request, failed(error)));
    faults?.beforeCommand(this.#qemu, command);
    this.#qemu.monitor.submit(host.random('guests').between(...TO_QEMU_US), () => {
      this.#takeOverUnseenPause(command);
      const outcome = this.#qemu.run(command, args);
      if (host.incarnation !== incarnation) return;
      const lateUs = faults?.answerDelayUs(command) ?? 0;
      this.#stalledUntilUs = Math.max(this.#stalledUntilUs, host.world.nowUs + lateUs);
      this.#qemu.answer(() => {
        if (host.incarnation === incarnation) this.#toAgent(() => this.#finish(request, outcome));
      });
    });
  }

  /**
   * QMP has no "stop unless paused". An operator's pause between the agent's last look and its
   * `stop` leaves the same events and the same state as the agent's own, and so counts as that.
   */
  #takeOverUnseenPause(command: string): void {
    const history = this.#guests.world.log.vm(this.#qemu.vm);
    if (command === 'stop' && this.#hasJustSeenItRun) history.isPausedByOperator = false;
    this.#hasJustSeenItRun = command === 'query-status' && this.#qemu.runs;
  }

  #finish(request: Request, outcome: Outcome<unknown>): void {
    if (!this.#pending.delete(request)) return;
    request.timer?.cancel();
    request.done(outcome);
  }

  /** Answers and events share the socket, so none overtakes another. */
  #toAgent(read: () => void): void {
    const { host } = this.#guests;
    const line = { read, isDue: false };
    this.#unread.push(line);
    const stalledUs = Math.max(0, this.#stalledUntilUs - host.world.nowUs);
    host.after(stalledUs + host.random('guests').between(...TO_AGENT_US), 'qmp', () => {
      line.isDue = true;
      while (this.#phase !== 'closed' && this.#unread[0]?.isDue) this.#unread.shift()?.read();
    });
  }

  #timeOut(what: string, fail: (error: DwcpError) => void): Timer {
    const { clock, world } = this.#guests.host;
    return clock.setTimer(clock.nowUs() + TIMEOUT_US, () => {
      world.sometimes('a QMP command timed out');
      fail(new DwcpError('ERR_DWCP_TIMEOUT', `no answer to ${what} on ${this.#path}`));
    });
  }

  #lose(error: DwcpError): void {
    const wasOpen = this.#phase === 'open';
    this.#end(error);
    this.#listener.onLost(wasOpen);
  }

  #end(error: DwcpError): void {
    if (this.#phase === 'closed') return;
    this.#phase = 'closed';
    this.#greetingTimer.cancel();
    this.#qemu.monitor.disconnect(this);
    const pending = [...this.#pending];
    this.#pending.clear();
    for (const { timer, done } of pending) {
      timer?.cancel();
      this.#guests.host.after(0, 'qmp', () => done(failed(error)));
    }
  }
}
