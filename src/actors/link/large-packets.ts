/**
 * Checks that a network carries large packets. Connections open with small ones, often even those
 * with TLS, so with a wrong MTU they look healthy and then hang.
 */
import type { BandwidthProbe, BulkLink } from '../../ports/transport.ts';
import type { LinkContext } from './messages.ts';

const PROBE_BYTES = 64 * 1024;
/** More than any single frame, so only packets of full size can have delivered it. */
const DELIVERED_BYTES_MIN = 16 * 1024;
/** Short, because pages wait while a probe is open. */
const POLL_US = 10_000;
const TIMEOUT_US = 2_000_000;
const RETRY_US = 3_000_000;

export class LargePacketCheck {
  /** The last probe was lost. */
  areDropped: boolean;
  readonly #bulk: BulkLink;
  #active: { readonly probe: BandwidthProbe; readonly untilUs: number } | null = null;
  #hasPassed = false;

  constructor(bulk: BulkLink, wereDropped: boolean) {
    this.areDropped = wereDropped;
    this.#bulk = bulk;
  }

  /** Call it when a stream has joined, and for each `checkPackets`, until a probe has passed. */
  step(context: LinkContext): void {
    if (this.#hasPassed || this.#bulk.probe === undefined) return;
    const nowUs = context.nowUs();
    if (this.#active === null) {
      const probe = this.#bulk.probe(PROBE_BYTES);
      // Nothing can be probed beside a migration, and an old result must not hold that up.
      if (probe === null) this.areDropped = false;
      else this.#active = { probe, untilUs: nowUs + TIMEOUT_US };
    } else {
      this.#hasPassed = this.#active.probe.progress().deliveredBytes >= DELIVERED_BYTES_MIN;
      if (this.#hasPassed || nowUs >= this.#active.untilUs) {
        this.areDropped = !this.#hasPassed;
        this.close();
      }
    }
    if (this.#hasPassed) return;
    const waitUs = this.#active === null ? RETRY_US : POLL_US;
    context.setTimer('packets', nowUs + waitUs, { type: 'checkPackets' });
  }

  close(): void {
    this.#active?.probe.close();
    this.#active = null;
  }
}
