/**
 * One end of `bench mode-switch`, in its own process: the real link actors over TLS and native
 * streams, sending pages from `a` to `b` continuously.
 */
import { createNactHost } from '../../src/actors/host/nact-host.ts';
import type { ListeningPorts, ModeRules } from '../../src/actors/link/options.ts';
import type { LinkModeStatus, LinkReport } from '../../src/actors/link/reports.ts';
import { spawnLinks } from '../../src/actors/link/spawn.ts';
import type { LinkMode } from '../../src/api.ts';
import type { NodeIdentity } from '../../src/identity/authority.ts';
import type { HostPort } from '../../src/ports/transport.ts';
import { systemClock } from '../../src/system/clock.ts';
import { systemRandom } from '../../src/system/random.ts';
import { createNativeBulkTransport } from '../../src/transports/native-bulk.ts';
import { createTlsControlTransport } from '../../src/transports/tls-control.ts';
import { assert } from '../../src/util/assert.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { toPromise } from '../../src/util/promised.ts';
import { childPlan, serve } from '../child.ts';
import { until } from '../until.ts';
import { TestPages } from './test-pages.ts';

export interface ModeEndPlan {
  readonly identity: NodeIdentity;
  readonly host: string;
  readonly streams: number;
  readonly mode: LinkMode | 'auto';
  readonly rules: ModeRules;
  readonly regionBytes: number;
}

export type ModeEnd = typeof functions;

const WINDOW_BYTES = 64 * 2 ** 20;
const MAILBOX_LIMIT = 4096;

const { identity, host, streams, mode, rules, regionBytes } = childPlan<ModeEndPlan>();
const isSender = identity.nodeId === 'a';
const pages = new TestPages(isSender, regionBytes);
let linkUp: (LinkReport & { readonly type: 'linkUp' }) | null = null;
let status: LinkModeStatus | null = null;
/** Resolves with the page bytes acknowledged (sender) or arrived (receiver). A duplicate chunk counts once. */
let finishTransfer = async () => ({ bytes: 0, passes: 0 });

function onLinkReport(_state: null, report: LinkReport): null {
  if (report.type === 'linkDown') throw report.error;
  if (report.type === 'linkMode') status = report.status;
  if (report.type === 'linkUp') {
    assert(linkUp === null, 'the link stands from the beginning to the end');
    linkUp = report;
  }
  return null;
}

const functions = {
  /** Resolves with the address at which this end listens. */
  async link(peerAddress: HostPort): Promise<HostPort> {
    const actors = createNactHost({ clock: systemClock() });
    const report = actors.spawn<null, LinkReport>({
      name: 'node',
      mailboxLimit: MAILBOX_LIMIT,
      initialState: () => null,
      behavior: onLinkReport,
    });
    const { controlPort } = await toPromise<ListeningPorts>((onListening) =>
      spawnLinks(actors, {
        nodeId: identity.nodeId,
        peers: [{ id: isSender ? 'b' : 'a', address: peerAddress }],
        report,
        random: systemRandom(),
        streams,
        mode,
        modeRules: rules,
        congestionControl: 'auto',
        chunkBytes: 'auto',
        control: createTlsControlTransport({ identity }),
        bulk: createNativeBulkTransport(),
        controlListen: { host, port: 0 },
        bulkListen: { host, port: 0 },
        windowBytes: WINDOW_BYTES,
        onListening,
      }),
    );
    return { host, port: controlPort };
  },

  async beginTransfer() {
    const { bulk } = await until(() => linkUp, 'the link is up');
    if (isSender) {
      let isFinishing = false;
      const sent = pages.send(bulk, () => !isFinishing);
      finishTransfer = () => {
        isFinishing = true;
        return sent;
      };
      return;
    }
    const receiver = pages.receive(bulk);
    finishTransfer = async () => {
      // A stale page counts as arrived, although a newer version kept it from being written.
      const { writtenPages, stalePages } = receiver.counters();
      return { bytes: (writtenPages + stalePages) * PAGE_BYTES, passes: 0 };
    };
  },

  force: (policy: LinkMode) => linkUp?.link.tell({ type: 'setMode', policy }),
  lastChange: () => status?.change ?? null,

  async finish() {
    const transferred = await finishTransfer();
    assert(linkUp !== null, 'the transfer has begun');
    return { ...transferred, counters: linkUp.bulk.counters(), digest: pages.digest() };
  },
};
serve(functions);
