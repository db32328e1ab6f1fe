/** Redials a peer with exponential backoff until it answers. */
import type { RandomStream } from '../../ports/random.ts';
import type { ControlChannel } from '../../ports/transport.ts';
import { backoffUs } from './backoff.ts';
import type { LinkContext } from './messages.ts';
import type { LinksOptions, PeerOptions } from './options.ts';

export class LinkDialler {
  readonly #linksOptions: LinksOptions;
  readonly #peer: PeerOptions;
  readonly #random: RandomStream;
  #isDialling = false;
  #consecutiveFailures = 0;

  constructor(links: LinksOptions, peer: PeerOptions) {
    this.#linksOptions = links;
    this.#peer = peer;
    this.#random = links.random.stream(`link-${peer.id}`);
  }

  dial(context: LinkContext): void {
    if (this.#isDialling) return;
    this.#isDialling = true;
    const done = context.completion<ControlChannel>((outcome) => ({ type: 'dialled', outcome }));
    const { address, id } = this.#peer;
    context.effect(() => this.#linksOptions.control.dial(address, id, done));
  }

  onDialResult(): void {
    this.#isDialling = false;
  }

  /** Resets the backoff after the link has come up. */
  resetBackoff(): void {
    this.#consecutiveFailures = 0;
  }

  scheduleDial(context: LinkContext): void {
    const atUs = context.nowUs() + backoffUs(this.#consecutiveFailures, this.#random);
    this.#consecutiveFailures += 1;
    context.setTimer('dial', atUs, { type: 'dial' });
  }
}
