import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ActorRef } from '../../../src/actors/host/system.ts';
import type { LinkCommand } from '../../../src/actors/link/reports.ts';
import { BandwidthTable } from '../../../src/actors/node/bandwidth.ts';
import { CpuBandwidthGovernor } from '../../../src/actors/node/governor.ts';
import { LinkTable } from '../../../src/actors/node/links.ts';
import type { NodeContext } from '../../../src/actors/node/messages.ts';
import type { CpuBudget } from '../../../src/actors/node/options.ts';
import { NodeView } from '../../../src/actors/view/view.ts';
import type { BulkLink } from '../../../src/ports/transport.ts';

interface Wire {
  readonly view: NodeView;
  readonly table: BandwidthTable;
  /** The last bandwidth limit set on each peer's link. Absent if none was set. */
  readonly rates: Map<string, number>;
  readonly operators: Map<string, number | undefined>;
  up(peer: string, bulk?: BulkLink): void;
}

function wire(defaultBytesPerSec: number = 0): Wire {
  const view = new NodeView();
  const links = new LinkTable(view);
  const rates = new Map<string, number>();
  const operators: Wire['operators'] = new Map();
  const table = new BandwidthTable(view, links, defaultBytesPerSec);
  const up = (peer: string, bulk: BulkLink = {} as BulkLink): void => {
    const link: ActorRef<LinkCommand> = {
      path: `/link-${peer}`,
      incarnation: 1,
      tell: (command) => {
        if (command.type !== 'setMaxBandwidth') return 'accepted';
        rates.set(peer, command.bytesPerSec);
        operators.set(peer, command.configuredBytesPerSec);
        return 'accepted';
      },
    };
    links.onLinkUp({
      type: 'linkUp',
      peer,
      bulk,
      link,
      send: () => {},
      peerRestarted: false,
      networkPath: () => null,
    });
    table.apply(peer);
  };
  return { view, table, rates, operators, up };
}

test("a migration's bandwidth limit applies to its link, can be changed at once, and is removed when it ends", () => {
  const { table, rates, up, view } = wire();
  up('b');
  assert.equal(rates.get('b'), 0);
  table.setMigrationLimit('m1', 'b', 100);
  assert.equal(rates.get('b'), 100);
  table.setMigrationLimit('m1', 'b', 300);
  assert.deepEqual([rates.get('b'), view.bandwidthLimitByPeer.get('b')], [300, 300]);
  table.forget('m1');
  assert.equal(rates.get('b'), 0);
});

test('migrations on one link share the lowest of their bandwidth limits, and other links stay unlimited', () => {
  const { table, rates, up } = wire();
  up('b');
  up('c');
  table.setPeerLimit('b', 500);
  table.setMigrationLimit('m1', 'b', 400);
  table.setMigrationLimit('m2', 'b', 200);
  table.setMigrationLimit('m3', 'b', 0);
  assert.deepEqual([rates.get('b'), rates.get('c')], [200, 0]);
  table.forget('m2');
  assert.equal(rates.get('b'), 400);
  table.setMigrationLimit('m1', 'b', 900);
  assert.equal(rates.get('b'), 500);
});

test('a bandwidth limit set before a link is up applies when the link connects and when it reconnects', () => {
  const { table, rates, up } = wire(70);
  table.setPeerLimit('b', 30);
  assert.equal(rates.size, 0);
  up('b');
  up('c');
  assert.deepEqual([rates.get('b'), rates.get('c')], [30, 70]);
  rates.clear();
  up('b');
  assert.equal(rates.get('b'), 30);
});

test('the CPU limit becomes a bandwidth limit shared by the busy links, and an idle link still gets a nonzero limit', () => {
  const { table, rates, up, view } = wire();
  const sent = new Map([
    ['b', 0],
    ['c', 0],
  ]);
  let usedUs = 0;
  for (const peer of sent.keys()) {
    up(peer, { counters: () => ({ wireBytesSent: sent.get(peer) ?? 0 }) } as unknown as BulkLink);
  }
  let nowUs = 0;
  const timers: number[] = [];
  const context = {
    nowUs: () => nowUs,
    setTimer: (_id: string, atUs: number) => timers.push(atUs),
  } as unknown as NodeContext;
  const budget: CpuBudget = { maxCpuPercent: 50, cpuUsedUs: () => usedUs };
  const governor = new CpuBandwidthGovernor(budget, view.links, table, context);
  // Sending 200 MB uses 200 ms of CPU in 200 ms, so half a core allows 500 MB/s.
  const pass = (bytes: Readonly<Record<string, number>>): void => {
    nowUs = timers.at(-1) ?? 0;
    for (const [peer, count] of Object.entries(bytes)) {
      sent.set(peer, (sent.get(peer) ?? 0) + count);
      usedUs += count / 1000;
    }
    governor.updateBandwidthCaps(context);
  };
  pass({ b: 200e6 });
  assert.deepEqual([rates.get('b'), rates.get('c')], [500e6, 250e6]);
  pass({ b: 50e6, c: 50e6 });
  assert.deepEqual([rates.get('b'), rates.get('c')], [250e6, 250e6]);
  table.setMigrationLimit('m1', 'b', 100e6);
  assert.equal(rates.get('b'), 100e6);
});

test("a link receives the operator's bandwidth limit separately from the limit derived from the CPU cap", () => {
  const { table, rates, operators, up } = wire();
  up('b');
  table.setCpuBandwidthCap('b', 50e6);
  const under = (bytesPerSec: number) => {
    table.setMigrationLimit('m1', 'b', bytesPerSec);
    return [rates.get('b'), operators.get('b')];
  };
  assert.deepEqual(under(0), [50e6, 0]);
  assert.deepEqual(under(500e6), [50e6, 500e6]);
  assert.deepEqual(under(30e6), [30e6, 30e6]);
  table.forget('m1');
  assert.equal(operators.get('b'), 0);
});

test('a link that comes up for a pending migration is told the transfer size exactly once', () => {
  const links = new LinkTable(new NodeView());
  const told: LinkCommand[] = [];
  const tell = (command: LinkCommand) => (told.push(command) > 0 ? 'accepted' : 'full');
  const link: ActorRef<LinkCommand> = { path: '/link-b', incarnation: 1, tell };
  links.announceTransferSize('b', 2 ** 30);
  const bulk = {} as BulkLink;
  links.onLinkUp({
    type: 'linkUp',
    peer: 'b',
    bulk,
    link,
    send: () => {},
    peerRestarted: false,
    networkPath: () => null,
  });
  links.sendPendingTransferSize('b');
  links.sendPendingTransferSize('b');
  assert.deepEqual(told, [{ type: 'willSend', bytes: 2 ** 30 }]);
});
