/**
 * How two hosts meet that are not each other's peers yet: one calls the other at an address and says where it listens
 * itself, in a single frame. Whoever hears that opens a link to there, which proves who answers.
 */
import { dwcp } from '#wire';
import type { ControlChannel, ControlTransport, HostPort } from '../../ports/transport.ts';
import { type Completion, succeeded } from '../../util/errors.ts';
import { address as addressForm } from '../../util/input/address.ts';

/** Callers that have not said anything yet. */
const CALLERS_MAX = 64;

export class LinkCalls {
  readonly #control: ControlTransport;
  readonly #onCall: ((peer: string, address: HostPort) => void) | null;
  /** The oldest first: it makes room for the next. */
  readonly #callers: ControlChannel[] = [];

  constructor(
    control: ControlTransport,
    onCall: ((peer: string, address: HostPort) => void) | null,
  ) {
    this.#control = control;
    this.#onCall = onCall;
  }

  call(address: HostPort, peer: string | null, own: HostPort, done: Completion<string>): void {
    this.#control.dial(address, peer, (outcome) => {
      if (!outcome.ok) return done(outcome);
      const channel = outcome.value;
      const linkCall = { host: own.host, port: own.port };
      channel.subscribe((event) => {
        // The other side hangs up when it has heard.
        if (event.type === 'closed') done(succeeded(channel.peer));
      });
      channel.send(dwcp.Envelope.encode({ from: 'link', to: 'link', linkCall }).finish());
    });
  }

  answer(channel: ControlChannel): void {
    const onCall = this.#onCall;
    if (onCall === null) return channel.close();
    this.#callers.push(channel);
    if (this.#callers.length > CALLERS_MAX) this.#callers.shift()?.close();
    channel.subscribe((event) => {
      const at = this.#callers.indexOf(channel);
      if (at >= 0) this.#callers.splice(at, 1);
      if (event.type === 'closed') return;
      const address = addressIn(event.frame);
      if (address !== null) onCall(channel.peer, address);
      channel.close();
    });
  }
}

/** Null for anything but a call. */
function addressIn(frame: Uint8Array): HostPort | null {
  try {
    const called = addressForm.read(dwcp.Envelope.decode(frame).linkCall);
    return called === null || called.port === 0 ? null : called;
  } catch {
    return null;
  }
}
