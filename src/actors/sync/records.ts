/**
 * Gossips host records (each host's signed resource report): publishes ours, and stores the
 * others'.
 */
import type { HostRecord } from '../../ports/group/host-record.ts';
import type { RecordInput } from '../../protocols/sync/record-types.ts';
import {
  GOSSIP_ROUND_INTERVAL_US,
  HostRecordGossip,
  predatesBoot,
} from '../../protocols/sync/records.ts';
import { firstAlignedTickUs } from '../../util/aligned-ticks.ts';
import type { ActorContext } from '../host/system.ts';
import { type HostsChangedMessage, spawnHostWatchingActor } from '../membership/actor-body.ts';
import type { PeerProtocol, ProtocolDependencies } from '../protocols.ts';
import type { PeerEvent } from '../router.ts';
import { buildOwnHostReport, hasChangedSignificantly, isReportImplausible } from './own-report.ts';
import { decodeRecords, decodeReport, encodeRecords, encodeReport } from './record-wire.ts';

type RecordActorMessage = PeerEvent | HostsChangedMessage | { readonly type: 'round' | 'announce' };
type Context = ActorContext<RecordActorMessage>;

export const hostRecordsProtocol: PeerProtocol = {
  routePrefix: 'records',
  spawn: (host, dependencies) =>
    spawnHostWatchingActor<RecordActorMessage>(
      host,
      'records',
      dependencies.group,
      (context) => new HostRecordActor(dependencies, context),
    ),
};

class HostRecordActor {
  readonly #dependencies: ProtocolDependencies;
  readonly #core: HostRecordGossip;
  readonly #peers = new Set<string>();
  /** Peers already logged for forwarding a forged record. Each is logged once per connection. */
  readonly #peersWithLoggedForgery = new Set<string>();

  constructor(dependencies: ProtocolDependencies, context: Context) {
    const { self, group, hostSigner, random, view } = dependencies;
    this.#dependencies = dependencies;
    this.#core = new HostRecordGossip({
      self,
      hostSigner,
      bootCount: group.bootCount,
      random: random.stream('records'),
    });
    view.onReportChanged = context.listener<void>(() => ({ type: 'announce' }));
    view.hostRecordOf = (host) => this.#recordOf(host, context.nowUs());
    context.setTimer('round', context.nowUs(), { type: 'round' });
  }

  receive(message: RecordActorMessage, context: Context): void {
    const input = this.#inputOf(message, context);
    if (input === null) return;
    for (const effect of this.#core.step({ nowUs: context.nowUs(), ...input })) {
      if (effect.type === 'forged') this.#logForgery(effect.from, effect.host);
      else context.effect(() => this.#dependencies.send(effect.to, encodeRecords(effect.message)));
    }
    if (input.type === 'received') this.#checkRecordPlausible(input.from, context);
  }

  #checkRecordPlausible(peer: string, context: Context): void {
    const record = this.#recordOf(peer, context.nowUs());
    if (record === null || !isReportImplausible(record)) return;
    context.effect(() => this.#dependencies.group.suspect(peer, 'impossible free memory or load'));
  }

  #inputOf(event: RecordActorMessage, context: Context): RecordInput | null {
    switch (event.type) {
      case 'hosts':
        return { type: 'hosts', hosts: new Set(this.#dependencies.group.hosts()) };
      case 'round': {
        context.setTimer(
          'round',
          firstAlignedTickUs(context.nowUs(), GOSSIP_ROUND_INTERVAL_US),
          event,
        );
        const before = this.#recordOf(this.#dependencies.self, context.nowUs());
        const now = buildOwnHostReport(this.#dependencies);
        return {
          type: 'round',
          body: encodeReport(now),
          isSignificantChange: before === null || hasChangedSignificantly(before, now),
        };
      }
      case 'announce':
        return { type: 'announce', body: encodeReport(buildOwnHostReport(this.#dependencies)) };
      case 'linkUp':
        return { type: 'peers', peers: [...this.#peers.add(event.peer)] };
      case 'linkDown':
        this.#peers.delete(event.peer);
        this.#peersWithLoggedForgery.delete(event.peer);
        return { type: 'peers', peers: [...this.#peers] };
      case 'envelope': {
        const message = decodeRecords(event.envelope.body ?? new Uint8Array());
        return message === null ? null : { type: 'received', from: event.peer, message };
      }
    }
  }

  #logForgery(peer: string, host: string): void {
    if (this.#peersWithLoggedForgery.has(peer)) return;
    this.#peersWithLoggedForgery.add(peer);
    const what = `refused: ${peer} forwarded a host record that ${host} has not signed`;
    this.#dependencies.log({ peer, host, code: 'ERR_DWCP_IDENTITY' }, what);
  }

  #recordOf(host: string, nowUs: number): HostRecord | null {
    const hostRecord = this.#core.get(host);
    const report = hostRecord === null ? null : decodeReport(hostRecord.body);
    if (hostRecord === null || report === null) return null;
    const ageMs = Math.round((nowUs - hostRecord.writtenUs) / 1_000);
    const { shutdown: _shutdown, hasExpiringCredentials: _expiring, ...reportAfterReboot } = report;
    // The log may learn of the host's return before its next record arrives.
    const hasRebooted = predatesBoot(
      hostRecord,
      this.#dependencies.applied.machine.lastBootOf(host)?.bootCount ?? 0,
    );
    return {
      ...(hasRebooted ? reportAfterReboot : report),
      ageMs,
      isStale: this.#core.isStale(hostRecord, nowUs),
    };
  }
}
