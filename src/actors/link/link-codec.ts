/** Turns compression on or off for a link's transfers, where its mode alone does not decide. */

import type { LinkMode } from '../../ports/link-mode.ts';
import type { BulkLink, CodecPolicy } from '../../ports/transport.ts';
import type { PathSample } from '../../protocols/link/mode-path.ts';
import {
  BottleneckWatch,
  type LinkLimit,
  planSend,
  type SendQuestion,
} from '../../protocols/link/send-policy.ts';
import type { LinkContext } from './messages.ts';
import type { LinksOptions } from './spawn.ts';

/**
 * On such a link, LZ4 leaves too many bytes and zstd may lack the CPU time to fill it. The adaptive
 * policy would need seconds to find that out.
 */
const FOR_SLOW_NETWORK: CodecPolicy = { kind: 'mixed' };
/** A separate object, by which the link knows why it compresses. */
const FOR_LOW_LIMIT: CodecPolicy = { ...FOR_SLOW_NETWORK };

export class LinkCodec {
  readonly #links: LinksOptions;
  readonly #peer: string;
  readonly #watch = new BottleneckWatch();

  constructor(links: LinksOptions, peer: string) {
    this.#links = links;
    this.#peer = peer;
  }

  /**
   * In `hybrid` mode, picks what would deliver the new transfer soonest. In `datacenter` mode it
   * starts raw, because compression would hide that the network has become faster.
   */
  willSend(bulk: BulkLink, mode: LinkMode, question: SendQuestion, context: LinkContext): void {
    if (bulk.codecPolicy() === FOR_SLOW_NETWORK) bulk.setCodecPolicy({ kind: 'raw' });
    if (mode !== 'hybrid') return;
    const { codec, like, reason } = planSend(question);
    bulk.setCodecPolicy(codec);
    const fields = { peer: this.#peer, bytes: question.bytes, like };
    context.effect(() => this.#links.log?.(fields, `chose the encoding of a transfer: ${reason}`));
  }

  /** Called with each sample too, because a change of mode resets the codec. A pinned mode wins. */
  followLimit(bulk: BulkLink, { compresses }: LinkLimit, policy: LinkMode | 'auto'): void {
    const isWanted = compresses === true && policy === 'auto';
    const codec = bulk.codecPolicy();
    if (isWanted && codec.kind === 'raw') bulk.setCodecPolicy(FOR_LOW_LIMIT);
    if (!isWanted && codec === FOR_LOW_LIMIT) bulk.setCodecPolicy({ kind: 'raw' });
  }

  /** A near network can still be slower than compression, as at 1 Gbit/s. */
  sampled(bulk: BulkLink, { bytesPerSec }: PathSample, context: LinkContext): void {
    if (!this.#watch.step(bytesPerSec) || bulk.codecPolicy().kind !== 'raw') return;
    bulk.setCodecPolicy(FOR_SLOW_NETWORK);
    const fields = { peer: this.#peer, bytesPerSec: bytesPerSec.most };
    context.effect(() =>
      this.#links.log?.(fields, 'compressing, because the network is the limit'),
    );
  }
}
