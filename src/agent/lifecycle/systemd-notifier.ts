/** Tells systemd how the agent is doing, as sd_notify(3) describes. */
import { RejoinNeededError } from '../../actors/consensus/cluster-errors.ts';
import { sockets } from '../../native.ts';
import { DwcpError } from '../../util/errors.ts';
import { EXIT_PERMANENT_FAILURE } from './exit-status.ts';

/** systemd drops a longer datagram than 4096 bytes. */
const STATUS_LENGTH_MAX = 1_000;

/**
 * What can pass by itself: an address, a name or the right time that comes late at boot, and a
 * shortage. gRPC and the log's storage give their errno only in the message.
 */
const TRANSIENT_ERROR_PATTERN =
  /\bE(?:ADDRNOTAVAIL|AI_AGAIN|NOTFOUND|NOSPC|DQUOT|IO|STALE|NOMEM|[MN]FILE|AGAIN)\b|resolution failed|not valid before/;

export class SystemdNotifier {
  readonly #notifySocketPath: string;
  #wasReady = false;

  /** Null unless systemd listens. Removes the variable, so that no QEMU or hook inherits it. */
  static take(): SystemdNotifier | null {
    const socket = process.env['NOTIFY_SOCKET'];
    delete process.env['NOTIFY_SOCKET'];
    return socket ? new SystemdNotifier(socket) : null;
  }

  private constructor(socket: string) {
    this.#notifySocketPath = socket.replace(/^@/, '\0');
  }

  ready(status: string): void {
    this.#wasReady = true;
    this.#send(status, 'READY=1');
  }

  notifyStopping(status: string): void {
    this.#send(status, 'STOPPING=1');
  }

  /** Returns the exit status, which tells systemd whether to start the agent again. */
  failed(error: unknown): number {
    this.#send(error instanceof Error ? error.message : String(error));
    return this.#isPermanentFailure(error) ? EXIT_PERMANENT_FAILURE : 1;
  }

  #isPermanentFailure(error: unknown): boolean {
    if (error instanceof RejoinNeededError) return true;
    if (this.#wasReady || !(error instanceof DwcpError)) return false;
    return (
      error.code !== 'ERR_DWCP_CLOSED' &&
      error.code !== 'ERR_DWCP_TIMEOUT' &&
      !TRANSIENT_ERROR_PATTERN.test(`${error.errno} ${error.message}`)
    );
  }

  #send(status: string, ...states: string[]): void {
    const line = status.replace(/\p{Cc}+/gu, ' ').slice(0, STATUS_LENGTH_MAX);
    sockets.sendDatagram(this.#notifySocketPath, [...states, `STATUS=${line}`].join('\n'));
  }
}
