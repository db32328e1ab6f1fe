/**
 * One end of `bench mode-switch`, in its own process: the real link actors over TLS and native
 * streams, sending pages from `a` to `b` continuously. It is controlled over the IPC channel of
 * `fork`.
 */
import { createHash } from 'node:crypto';
import { createNactHost } from '../../src/actors/host/nact-host.ts';
import type { ActorRef } from '../../src/actors/host/system.ts';
import type { ModeRules } from '../../src/actors/link/options.ts';
import type { LinkCommand, LinkModeStatus, LinkReport } from '../../src/actors/link/reports.ts';
import { spawnLinks } from '../../src/actors/link/spawn.ts';
import type { LinkMode } from '../../src/api.ts';
import type { NodeIdentity } from '../../src/identity/authority.ts';
import {
  createPageSet,
  createRegion,
  digestPages,
  fillRegionWithTestPages,
  type NativeRegion,
} from '../../src/native.ts';
import type { BulkLink, BulkLinkCounters, HostPort } from '../../src/ports/transport.ts';
import { systemClock } from '../../src/system/clock.ts';
import { systemRandom } from '../../src/system/random.ts';
import { createNativeBulkTransport } from '../../src/transports/native-bulk.ts';
import { createTlsControlTransport } from '../../src/transports/tls-control.ts';
import { assert } from '../../src/util/assert.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';

export interface ModeEndPlan {
  readonly id: 'a' | 'b';
  readonly identity: NodeIdentity;
  readonly listen: HostPort;
  /** The other end, with the address of its control port. */
  readonly peer: { readonly id: string; readonly address: HostPort };
  readonly streams: number;
  readonly mode: LinkMode | 'auto';
  readonly rules: ModeRules;
  readonly regionBytes: number;
}

export type ModeEndOrder =
  | { readonly type: 'force'; readonly policy: LinkMode | 'auto' }
  /** Makes the sender stop once the passes in flight are acknowledged. */
  | { readonly type: 'finish' };

export type ModeEndReport =
  | { readonly type: 'listening'; readonly port: number }
  | { readonly type: 'flowing' }
  | { readonly type: 'mode'; readonly status: LinkModeStatus }
  | {
      readonly type: 'finished';
      /** The page bytes acknowledged (sender) or arrived (receiver). A duplicate chunk counts once. */
      readonly bytes: number;
      readonly passes: number;
      readonly counters: BulkLinkCounters;
      readonly digest: string;
    };

/** Pages are digested under a key, as in a migration. */
const TRANSFER = { transferId: 1, epoch: 1, digestKey: '5a'.repeat(16) };
const WINDOW_BYTES = 64 * 2 ** 20;
const PASSES_AHEAD = 4;
const MAILBOX_LIMIT = 4096;

class End {
  readonly #plan: ModeEndPlan;
  readonly #region: NativeRegion;
  #link: ActorRef<LinkCommand> | null = null;
  #finish: () => void = () => {};

  constructor(plan: ModeEndPlan) {
    this.#plan = plan;
    this.#region = createRegion({ name: plan.id, sizeBytes: plan.regionBytes });
    fillRegionWithTestPages(this.#region, plan.id === 'a' ? 1 : 2, 0);
  }

  start(): void {
    const { id, identity, listen, peer, streams, mode, rules } = this.#plan;
    const host = createNactHost({ clock: systemClock() });
    const report = host.spawn<null, LinkReport>({
      name: 'node',
      mailboxLimit: MAILBOX_LIMIT,
      initialState: () => null,
      behavior: (_state, message) => {
        this.#onLinkReport(message);
        return null;
      },
    });
    spawnLinks(host, {
      nodeId: id,
      peers: [peer],
      report,
      random: systemRandom(),
      streams,
      mode,
      modeRules: rules,
      congestionControl: 'auto',
      chunkBytes: 'auto',
      control: createTlsControlTransport({ identity }),
      bulk: createNativeBulkTransport(),
      controlListen: listen,
      bulkListen: { host: listen.host, port: 0 },
      windowBytes: WINDOW_BYTES,
      onListening: (outcome) => {
        if (!outcome.ok) throw outcome.error;
        tell({ type: 'listening', port: outcome.value.controlPort });
      },
    });
    process.on('message', (order: ModeEndOrder) => {
      if (order.type === 'force') this.#link?.tell({ type: 'setMode', policy: order.policy });
      else this.#finish();
    });
  }

  #onLinkReport(report: LinkReport): void {
    if (report.type === 'linkMode') return tell({ type: 'mode', status: report.status });
    if (report.type === 'linkDown') throw report.error;
    if (report.type !== 'linkUp') return;
    assert(this.#link === null, 'the link stands from the beginning to the end');
    this.#link = report.link;
    if (this.#plan.id === 'a') this.#send(report.bulk);
    else this.#receive(report.bulk);
  }

  #send(bulk: BulkLink): void {
    const pages = createPageSet(this.#plan.regionBytes / PAGE_BYTES);
    pages.addAll();
    let [sent, acked, isFinishing] = [0, 0, false];
    const sender = bulk.sendPages({ ...TRANSFER, region: this.#region }, (event) => {
      if (event.type === 'failed') throw event.error;
      acked += 1;
      if (!isFinishing) return ahead();
      if (acked === sent) this.#finished(sender.counters().ackedBytes, sent, bulk);
    });
    const ahead = (): void => {
      for (; sent < acked + PASSES_AHEAD; sent += 1) sender.send(pages);
    };
    this.#finish = () => {
      isFinishing = true;
    };
    // The delay lets the receiver see the link and open the transfer first.
    setTimeout(() => {
      ahead();
      tell({ type: 'flowing' });
    }, 500);
  }

  #receive(bulk: BulkLink): void {
    const receiver = bulk.receivePages({ ...TRANSFER, region: this.#region }, (event) => {
      throw event.error;
    });
    this.#finish = () => {
      const { writtenPages, stalePages } = receiver.counters();
      // A stale page counts as arrived, although a newer version kept it from being written.
      this.#finished((writtenPages + stalePages) * PAGE_BYTES, 0, bulk);
    };
  }

  #finished(bytes: number, passes: number, bulk: BulkLink): void {
    const count = this.#plan.regionBytes / PAGE_BYTES;
    const digest = createHash('sha256')
      .update(digestPages(this.#region, 0, count))
      .digest('hex');
    tell({ type: 'finished', bytes, passes, counters: bulk.counters(), digest });
  }
}

function tell(report: ModeEndReport): void {
  process.send?.(report);
}

const plan = process.argv[2];
assert(plan !== undefined, 'started by bench mode-switch');
new End(JSON.parse(plan) as ModeEndPlan).start();
process.once('disconnect', () => process.exit(0));
