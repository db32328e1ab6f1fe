/**
 * Gossips host records (each host's signed resource report): publishes ours, and stores the
 * others'.
 */
import type { HostRecord } from '../../ports/group/host-record.ts';
import type { RecordInput } from '../../protocols/sync/record-types.ts';
import { predatesBoot, Records, ROUND_US } from '../../protocols/sync/records.ts';
import { firstBeatUs } from '../../util/beat.ts';
import type { ActorContext } from '../host/system.ts';
import { type HostsNews, spawnBody } from '../membership/actor-body.ts';
import type { Protocol, ProtocolParts } from '../protocols.ts';
import type { PeerNews } from '../router.ts';
import { isNews, looksWrong, ownReport } from './own-report.ts';
import { decodeRecords, decodeReport, encodeRecords, encodeReport } from './record-wire.ts';

type RecordNews = PeerNews | HostsNews | { readonly type: 'round' | 'announce' };
type Context = ActorContext<RecordNews>;

export const recordsProtocol: Protocol = {
  prefix: 'records',
  spawn: (host, parts) =>
    spawnBody<RecordNews>(
      host,
      'records',
      parts.group,
      (context) => new RecordActor(parts, context),
    ),
};

class RecordActor {
  readonly #parts: ProtocolParts;
  readonly #core: Records;
  readonly #peers = new Set<string>();
  /** Peers already logged for forwarding a forged record. Each is logged once per connection. */
  readonly #named = new Set<string>();

  constructor(parts: ProtocolParts, context: Context) {
    const { self, group, notary, random, view } = parts;
    this.#parts = parts;
    this.#core = new Records({
      self,
      notary,
      bootCount: group.bootCount,
      random: random.stream('records'),
    });
    view.onAnnounce = context.listener<void>(() => ({ type: 'announce' }));
    view.recordOf = (host) => this.#recordOf(host, context.nowUs());
    context.setTimer('round', context.nowUs(), { type: 'round' });
  }

  receive(news: RecordNews, context: Context): void {
    const input = this.#inputOf(news, context);
    if (input === null) return;
    for (const effect of this.#core.step({ ...input, nowUs: context.nowUs() })) {
      if (effect.type === 'forged') this.#name(effect.from, effect.host);
      else context.effect(() => this.#parts.send(effect.to, encodeRecords(effect.message)));
    }
    if (input.type === 'heard') this.#judge(input.from, context);
  }

  #judge(peer: string, context: Context): void {
    const record = this.#recordOf(peer, context.nowUs());
    if (record === null || !looksWrong(record)) return;
    context.effect(() => this.#parts.group.suspect(peer, 'impossible free memory or load'));
  }

  #inputOf(news: RecordNews, context: Context): RecordInput | null {
    switch (news.type) {
      case 'hosts':
        return { type: 'hosts', hosts: new Set(this.#parts.group.hosts()) };
      case 'round': {
        context.setTimer('round', firstBeatUs(context.nowUs(), ROUND_US), news);
        const before = this.#recordOf(this.#parts.self, context.nowUs());
        const now = ownReport(this.#parts);
        return {
          type: 'round',
          body: encodeReport(now),
          isNews: before === null || isNews(before, now),
        };
      }
      case 'announce':
        return { type: 'announce', body: encodeReport(ownReport(this.#parts)) };
      case 'linkUp':
        return { type: 'peers', peers: [...this.#peers.add(news.peer)] };
      case 'linkDown':
        this.#peers.delete(news.peer);
        this.#named.delete(news.peer);
        return { type: 'peers', peers: [...this.#peers] };
      case 'envelope': {
        const message = decodeRecords(news.envelope.body ?? new Uint8Array());
        return message === null ? null : { type: 'heard', from: news.peer, message };
      }
    }
  }

  #name(peer: string, host: string): void {
    if (this.#named.has(peer)) return;
    this.#named.add(peer);
    const what = `refused: ${peer} forwarded a host record that ${host} has not signed`;
    this.#parts.log({ peer, host, code: 'ERR_DWCP_IDENTITY' }, what);
  }

  #recordOf(host: string, nowUs: number): HostRecord | null {
    const held = this.#core.get(host);
    const report = held === null ? null : decodeReport(held.body);
    if (held === null || report === null) return null;
    const ageMs = Math.round((nowUs - held.writtenUs) / 1_000);
    const { shutdown: _shutdown, hasExpiringCredentials: _expiring, ...returned } = report;
    // The log may learn of the host's return before its next record arrives.
    const isBack = predatesBoot(held, this.#parts.applied.machine.bootOf(host)?.bootCount ?? 0);
    return { ...(isBack ? returned : report), ageMs, isStale: this.#core.isStale(held, nowUs) };
  }
}
