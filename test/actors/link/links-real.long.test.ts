import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { after, before, test } from 'node:test';
import { createNactHost } from '../../../src/actors/host/nact-host.ts';
import type { ActorHost } from '../../../src/actors/host/system.ts';
import type { LinksOptions, ListeningPorts } from '../../../src/actors/link/options.ts';
import type { LinkReport } from '../../../src/actors/link/reports.ts';
import { spawnLinks } from '../../../src/actors/link/spawn.ts';
import {
  type Authority,
  createAuthority,
  issueNodeIdentity,
} from '../../../src/identity/authority.ts';
import {
  createPageSet,
  createRegion,
  digestPages,
  fillRegionWithTestPages,
} from '../../../src/native.ts';
import type { BulkTransport, HostPort } from '../../../src/ports/transport.ts';
import { systemClock } from '../../../src/system/clock.ts';
import { systemRandom } from '../../../src/system/random.ts';
import { createNativeBulkTransport } from '../../../src/transports/native-bulk.ts';
import { createTlsControlTransport } from '../../../src/transports/tls-control.ts';
import type { DwcpError } from '../../../src/util/errors.ts';
import { until } from '../../util/until.ts';

const anyPort: HostPort = { host: '127.0.0.1', port: 0 };
const hosts: ActorHost[] = [];
let authority: Authority;

before(async () => {
  authority = await createAuthority();
});

after(() => Promise.all(hosts.map((host) => stop(host))));

interface RealNode {
  readonly host: ActorHost;
  readonly reports: LinkReport[];
  readonly ports: ListeningPorts;
  readonly decisions: readonly string[];
}

async function start(
  nodeId: string,
  peers: readonly { id: string; address: HostPort }[],
  controlListen: HostPort = anyPort,
  {
    streams = 3,
    bulk = createNativeBulkTransport(),
  }: Partial<Pick<LinksOptions, 'streams' | 'bulk'>> = {},
): Promise<RealNode> {
  const decisions: string[] = [];
  const reports: LinkReport[] = [];
  const host = createNactHost({ clock: systemClock() });
  hosts.push(host);
  const report = host.spawn<null, LinkReport>({
    name: 'node',
    mailboxLimit: 100,
    initialState: () => null,
    behavior: (_state, message) => {
      reports.push(message);
      return null;
    },
  });
  const identity = await issueNodeIdentity(authority, nodeId);
  const ports = await new Promise<ListeningPorts>((resolve, reject) => {
    spawnLinks(host, {
      nodeId,
      peers,
      report,
      random: systemRandom(),
      controlListen,
      bulkListen: anyPort,
      control: createTlsControlTransport({ identity }),
      bulk,
      streams,
      mode: 'datacenter',
      // No kernel has it as its default.
      congestionControl: 'reno',
      windowBytes: 2 ** 25,
      chunkBytes: 2 ** 18,
      log: ({ streams: count }, reason) => {
        // Skip the other log lines, which report that a stream ended (a dropped stream does too).
        if (count !== undefined) decisions.push(`${count}: ${reason}`);
      },
      onListening: (outcome) => (outcome.ok ? resolve(outcome.value) : reject(outcome.error)),
    });
  });
  return { host, reports, ports, decisions };
}

function stop(host: ActorHost): Promise<void> {
  return new Promise((resolve) => host.shutdown(resolve));
}

function lastUp(node: RealNode): (LinkReport & { type: 'linkUp' }) | null {
  const ups = node.reports.filter((report) => report.type === 'linkUp');
  return ups.at(-1) ?? null;
}

function streamsOf(node: RealNode): number {
  return lastUp(node)?.bulk.counters().streams ?? 0;
}

test("two nodes connect over TLS and native streams, exchange messages, and detect a peer's restart", async () => {
  const b = await start('b', [{ id: 'a', address: anyPort }]);
  const address = { host: '127.0.0.1', port: b.ports.controlPort };
  const a = await start('a', [{ id: 'b', address }]);
  const seen = (): unknown => [a.reports, b.reports];
  await until(() => streamsOf(a) === 3 && streamsOf(b) === 3, 'both ends have three streams', {
    seen,
  });
  const filter = ['state', 'established', 'dport', `${b.ports.controlPort}`];
  assert.match(execFileSync('ss', ['-Htin', ...filter], { encoding: 'utf8' }), /\breno\b/);
  for (let count = 0; count < 10; count += 1) {
    lastUp(a)?.send({ from: `a${count}`, to: 'node' });
    lastUp(b)?.send({ from: `b${count}`, to: 'node' });
  }
  await until(() => a.reports.length === 11 && b.reports.length === 11, 'all messages arrive', {
    seen,
  });
  const texts = b.reports.map((report) => report.type === 'envelope' && report.envelope.from);
  assert.deepEqual(
    texts.slice(1),
    Array.from({ length: 10 }, (_, index) => `a${index}`),
  );

  await stop(b.host);
  await until(() => a.reports.at(-1)?.type === 'linkDown', 'a sees the link go down', { seen });
  const again = await start('b', [{ id: 'a', address: anyPort }], address);
  await until(
    () => streamsOf(a) === 3 && streamsOf(again) === 3,
    'the restarted link has three streams',
    { seen },
  );
  assert.equal(lastUp(a)?.peerRestarted, true);
});

test('with streams set to auto, a busy link tries an extra stream or drops a slow one, and loses no page', async () => {
  const b = await start('b', [{ id: 'a', address: anyPort }], anyPort, { streams: 'auto' });
  const address = { host: '127.0.0.1', port: b.ports.controlPort };
  const a = await start('a', [{ id: 'b', address }], anyPort, { streams: 'auto' });
  await until(() => streamsOf(a) === 4 && streamsOf(b) === 4, 'both ends have four streams', {
    seen: () => [a.reports, b.reports],
  });
  const sizeBytes = 64 * 2 ** 20;
  const region = createRegion({ name: 'climb-a', sizeBytes });
  const received = createRegion({ name: 'climb-b', sizeBytes });
  fillRegionWithTestPages(region, 7, 0);
  const pages = createPageSet(sizeBytes / 4096);
  pages.addAll();
  const up = [lastUp(a), lastUp(b)];
  assert.ok(up[0] && up[1]);
  const failures: unknown[] = [];
  const name = { transferId: 1, epoch: 1 };
  let acked = 0;
  const receiver = up[1].bulk.receivePages({ ...name, region: received }, (e) => failures.push(e));
  const sender = up[0].bulk.sendPages({ ...name, region }, (event) => {
    if (event.type === 'failed') failures.push(event);
    else acked += 1;
  });
  // Send passes back to back until the link has evaluated an extra stream or dropped one, and every
  // stream has carried data. On a busy machine a stream may rarely get a turn.
  let sent = 0;
  await until(
    () => {
      for (; sent - acked < 8; sent += 1) sender.send(pages);
      const isJudged = a.decisions.length >= (a.decisions[0]?.startsWith('5') ? 2 : 1);
      return (
        isJudged && up[0]?.bulk.lanes().lanes.every(({ ackedBytes }) => ackedBytes > 0) === true
      );
    },
    'the stream count is judged',
    { seen: () => [sent, acked, up[0]?.bulk.lanes(), failures] },
  );
  await until(() => acked === sent, 'every page is acknowledged', {
    seen: () => [sent, acked, failures],
  });
  const [first, second] = a.decisions;
  if (first === '5: trying 5 streams') {
    assert.match(second ?? '', /: the last stream changed goodput by|% of the best$/);
  } else {
    assert.match(first ?? '', /^3: stream \d+ has \d+ % of the best$/);
  }
  assert.deepEqual(failures, []);
  assert.deepEqual(b.decisions, []);
  assert.deepEqual(digestPages(received, 0, 16_384), digestPages(region, 0, 16_384));
  for (const each of [sender, receiver, region, received]) each.close();
});

test("a refused connection to the data port is reported with the kernel's error and the port to open", async () => {
  const b = await start('b', [{ id: 'a', address: anyPort }]);
  const address = { host: '127.0.0.1', port: b.ports.controlPort };
  const native = createNativeBulkTransport();
  // Nothing listens on local port 1, so the kernel refuses the connection.
  const bulk: BulkTransport = {
    listen: (...call) => native.listen(...call),
    dial: (options) => native.dial({ ...options, address: { host: '127.0.0.1', port: 1 } }),
    openLink: (options) => native.openLink(options),
    contentCache: () => native.contentCache(),
    close: () => native.close(),
  };
  const a = await start('a', [{ id: 'b', address }], anyPort, { bulk });
  const troubleOf = (node: RealNode): DwcpError | null => {
    const told = node.reports.filter((report) => report.type === 'linkTrouble');
    return told[0]?.error ?? null;
  };
  await until(
    () => troubleOf(a) !== null && troubleOf(b) !== null,
    'both ends report the trouble',
    {
      seen: () => [a.reports, b.reports],
    },
  );
  const port = b.ports.bulkPort;
  assert.match(
    troubleOf(a)?.message ?? '',
    new RegExp(`port ${port} could not be reached at .*ECONNREFUSED`),
  );
  assert.match(troubleOf(a)?.hint ?? '', new RegExp(`TCP port ${port} of b`));
  assert.match(troubleOf(b)?.message ?? '', new RegExp(`reached port ${port} of this host`));
  assert.notEqual(lastUp(a), null);
});
