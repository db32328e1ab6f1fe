/**
 * Runs the product's host-record state machine on each host of a fleet, and tracks what each host
 * really wrote.
 */
import type { HostSigner } from '../../src/ports/group/host-signer.ts';
import type { RecordInput, RecordMessage } from '../../src/protocols/sync/record-types.ts';
import { GOSSIP_ROUND_INTERVAL_US, HostRecordGossip } from '../../src/protocols/sync/records.ts';
import type { SimHost } from '../world/world.ts';
import { post } from './post.ts';

export interface FleetRecordsOptions {
  /** The body of a host's record, which may change only at a restart. */
  readonly bodyOf: (host: SimHost) => Uint8Array;
  readonly onSend: (message: RecordMessage) => void;
}

export class FleetRecords {
  /** The core of each host that is up. */
  readonly cores: Map<string, HostRecordGossip> = new Map();
  /** The highest version that each host has ever written. */
  readonly written: Map<string, number> = new Map();
  readonly #options: FleetRecordsOptions;

  constructor(options: FleetRecordsOptions) {
    this.#options = options;
  }

  boot(host: SimHost, hostSigner: HostSigner, bootCount: number): void {
    const { name: self } = host;
    const random = host.random('records');
    const core = new HostRecordGossip({ self, bootCount, hostSigner, random });
    this.cores.set(self, core);
    host.on<RecordMessage>('records', (message, from) =>
      this.step(host, { type: 'received', from, message }),
    );
    const body = this.#options.bodyOf(host);
    const round = (): void => {
      this.step(host, { type: 'round', body, isSignificantChange: false });
      this.written.set(self, Math.max(this.written.get(self) ?? 0, core.get(self)?.version ?? 0));
      host.after(GOSSIP_ROUND_INTERVAL_US, 'round', round);
    };
    host.after(random.below(GOSSIP_ROUND_INTERVAL_US), 'round', round);
  }

  step(host: SimHost, input: RecordInput): void {
    for (const effect of this.cores.get(host.name)?.step({ nowUs: host.clock.nowUs(), ...input }) ??
      []) {
      if (effect.type !== 'send') continue;
      this.#options.onSend(effect.message);
      post(host, effect.to, 'records', effect.message);
    }
  }

  /** True if every host holds a fresh record from every other host's current boot. */
  areSpread(hosts: readonly SimHost[]): boolean {
    return hosts.every((writer) => {
      const body = this.cores.get(writer.name)?.get(writer.name)?.body;
      return hosts.every(({ name, clock }) => {
        const core = this.cores.get(name);
        const held = core?.get(writer.name) ?? null;
        return held !== null && held.body === body && core?.isStale(held, clock.nowUs()) === false;
      });
    });
  }
}
