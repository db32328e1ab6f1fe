import type {
  CongestionControl,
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
export class TrackingControlTransport implements ControlTransport {
  readonly #inner: ControlTransport;
  readonly #openResources = new Set<{ close(): void }>();
  #isClosed = false;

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
      if (this.#isClosed) channel.close();
      else onChannel(this.#trackChannel(channel));
    };
    const onListening = (outcome: Outcome<ControlListener>): void => {
      if (outcome.ok && this.#isClosed) {
        outcome.value.close();
        done(failed(agentStoppedError()));
        return;
      }
      if (outcome.ok) this.#openResources.add(outcome.value);
      done(outcome);
    };
    this.#inner.listen(address, accept, onListening, onRefused);
  }

  dial(address: HostPort, expectedPeer: string | null, done: Completion<ControlChannel>): void {
    this.#inner.dial(address, expectedPeer, (outcome) => {
      if (!outcome.ok) {
        done(outcome);
      } else if (this.#isClosed) {
        outcome.value.close();
        done(failed(agentStoppedError()));
      } else {
        done(succeeded(this.#trackChannel(outcome.value)));
      }
    });
  }

  /** Closes every open channel and listener, and any that finishes opening later. Idempotent. */
  close(): void {
    this.#isClosed = true;
    for (const resource of [...this.#openResources]) resource.close();
    this.#openResources.clear();
  }

  #trackChannel(channel: ControlChannel): ControlChannel {
    const tracked = new TrackedChannel(channel, () => this.#openResources.delete(tracked));
    this.#openResources.add(tracked);
    return tracked;
  }
}

class TrackedChannel implements ControlChannel {
  readonly peer: string;
  readonly secret: Uint8Array;
  readonly #inner: ControlChannel;
  readonly #untrack: () => void;

  constructor(inner: ControlChannel, untrack: () => void) {
    this.peer = inner.peer;
    this.secret = inner.secret;
    this.#inner = inner;
    this.#untrack = untrack;
  }

  subscribe(listener: (event: ControlEvent) => void): void {
    this.#inner.subscribe((event) => {
      if (event.type === 'closed') this.#untrack();
      listener(event);
    });
  }

  send(frame: Uint8Array): 'accepted' | 'full' | 'closed' {
    return this.#inner.send(frame);
  }

  setCongestionControl(name: CongestionControl): void {
    this.#inner.setCongestionControl?.(name);
  }

  close(): void {
    this.#untrack();
    this.#inner.close();
  }
}

function agentStoppedError(): DwcpError {
  return new DwcpError('ERR_DWCP_CLOSED', 'the agent was stopped', {
    hint: 'Start the agent again, then repeat the request.',
  });
}
