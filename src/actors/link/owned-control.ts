import type {
  ControlChannel,
  ControlEvent,
  ControlListener,
  ControlTransport,
  HostPort,
  RefusedConnections,
} from '../../ports/transport.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';

/**
 * A transport that tracks its channels and listeners, so that it can close them all on shutdown.
 * Otherwise a channel would leak if it sat in a pending completion or in a stopped actor's mailbox.
 */
export class OwnedControl implements ControlTransport {
  readonly #inner: ControlTransport;
  readonly #open = new Set<{ close(): void }>();
  #closed = false;

  constructor(inner: ControlTransport) {
    this.#inner = inner;
  }

  listen(
    address: HostPort,
    onChannel: (channel: ControlChannel) => void,
    done: Completion<ControlListener>,
    onRefused?: (refused: RefusedConnections) => void,
  ): void {
    const accept = (channel: ControlChannel): void => {
      if (this.#closed) channel.close();
      else onChannel(this.#trackChannel(channel));
    };
    const opened = (outcome: Outcome<ControlListener>): void => {
      if (outcome.ok && this.#closed) {
        outcome.value.close();
        done(failed(agentStoppedError()));
        return;
      }
      if (outcome.ok) this.#open.add(outcome.value);
      done(outcome);
    };
    this.#inner.listen(address, accept, opened, onRefused);
  }

  dial(address: HostPort, expectedPeer: string | null, done: Completion<ControlChannel>): void {
    this.#inner.dial(address, expectedPeer, (outcome) => {
      if (!outcome.ok) {
        done(outcome);
      } else if (this.#closed) {
        outcome.value.close();
        done(failed(agentStoppedError()));
      } else {
        done(succeeded(this.#trackChannel(outcome.value)));
      }
    });
  }

  /** Closes every open channel and listener, and any that finishes opening later. Idempotent. */
  close(): void {
    this.#closed = true;
    for (const resource of [...this.#open]) resource.close();
    this.#open.clear();
  }

  #trackChannel(channel: ControlChannel): ControlChannel {
    const owned = new OwnedChannel(channel, () => this.#open.delete(owned));
    this.#open.add(owned);
    return owned;
  }
}

class OwnedChannel implements ControlChannel {
  readonly peer: string;
  readonly secret: Uint8Array;
  readonly #inner: ControlChannel;
  readonly #forget: () => void;

  constructor(inner: ControlChannel, forget: () => void) {
    this.peer = inner.peer;
    this.secret = inner.secret;
    this.#inner = inner;
    this.#forget = forget;
  }

  subscribe(listener: (event: ControlEvent) => void): void {
    this.#inner.subscribe((event) => {
      if (event.type === 'closed') this.#forget();
      listener(event);
    });
  }

  send(frame: Uint8Array): 'accepted' | 'full' | 'closed' {
    return this.#inner.send(frame);
  }

  close(): void {
    this.#forget();
    this.#inner.close();
  }
}

function agentStoppedError(): DwcpError {
  return new DwcpError('ERR_DWCP_CLOSED', 'the agent was stopped', {
    hint: 'Start the agent again, then repeat the request.',
  });
}
