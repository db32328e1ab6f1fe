/** The process of an agent that is a service: its signals, its exit status, and systemd. */
import { type Logger, pino } from 'pino';
import { logDestination } from '../log/destination.ts';
import { SystemdNotifier } from './systemd-notifier.ts';

interface SignalledAgent {
  reloadIdentity(): void;
  stop(): Promise<void>;
  /** Resolves with null unless the agent has halted. */
  readonly ended: Promise<Error | null>;
}

export class ManagedAgentProcess {
  readonly #systemd = SystemdNotifier.take();
  #removeSignalHandlers: (() => void) | null = null;

  /** Only the first call counts. The same signal to stop, sent again, ends the process at once. */
  handleSignals(agent: () => SignalledAgent, logger: Logger): void {
    if (this.#removeSignalHandlers !== null) return;
    const reload = (): void => reloadIdentity(() => agent().reloadIdentity(), logger);
    const stop = (signal: NodeJS.Signals): void => {
      logger.info({ signal }, 'stopping; VMs keep running, but protected ones only with a quorum');
      this.#systemd?.notifyStopping(
        'stopped; VMs keep running, but protected ones only with a quorum',
      );
      void agent().stop();
      void agent().ended.then((haltError) => haltError === null && process.exit(0));
    };
    process.on('SIGHUP', reload).once('SIGINT', stop).once('SIGTERM', stop);
    this.#removeSignalHandlers = () => {
      process.off('SIGHUP', reload).off('SIGINT', stop).off('SIGTERM', stop);
    };
  }

  releaseSignals(): void {
    this.#removeSignalHandlers?.();
  }

  ready(status: string): void {
    this.#systemd?.ready(status);
  }

  /** Exits with the status that tells systemd whether to start the agent again. Otherwise returns. */
  exitIfUnderSystemd(error: unknown): void {
    if (this.#systemd === null) return;
    pino({ base: { node: 'dwcp' } }, logDestination('text')).error(
      { err: error },
      'the agent cannot run',
    );
    process.exit(this.#systemd.failed(error));
  }
}

/** Answers SIGHUP: calls `reload`, and logs the outcome. */
export function reloadIdentity(reload: () => void, logger: Logger): void {
  try {
    reload();
    logger.info('reloaded the certificates');
  } catch (error) {
    logger.error({ err: error }, 'cannot reload the certificates; the previous ones stay in use');
  }
}
