import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { type HandshakeInput, LinkHandshake } from '../../../src/protocols/link/handshake.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { onWorld, received, SECOND_US, send, streamsOf, ups, World } from './links-world.ts';

onWorld(
  'two nodes connect exactly once, open all data streams, and exchange messages in both directions',
  (world) => {
    const [a, b] = [world.start('a', ['b']), world.start('b', ['a'])];
    world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
    assert.deepEqual(
      [a, b].map((node) => node.reports.map(({ type, peer }) => `${type} ${peer}`)),
      [['linkUp b'], ['linkUp a']],
    );
    assert.ok([a, b].every((node) => ups(node)[0]?.peerRestarted === false));
    for (let count = 0; count < 20; count += 1) {
      send(a, `a${count}`);
      send(b, `b${count}`);
    }
    world.run(5000);
    assert.deepEqual(
      received(b),
      Array.from({ length: 20 }, (_, index) => `a${index}`),
    );
    assert.deepEqual(
      received(a),
      Array.from({ length: 20 }, (_, index) => `b${index}`),
    );
    assert.equal(world.network.connections(), 4, 'one control channel and three streams');
  },
);

onWorld(
  'a peer before 0.4.0 gets no link, and the way to upgrade is reported and logged once',
  (world) => {
    const { step } = LinkHandshake.prototype;
    function hearingOldRelease(this: LinkHandshake, input: HandshakeInput) {
      if (input.type !== 'hello' || input.hello.node !== 'a') return step.call(this, input);
      return step.call(this, {
        type: 'hello',
        hello: Object.assign(input.hello, { versionMax: 1 }),
      });
    }
    const mocked = mock.method(LinkHandshake.prototype, 'step', hearingOldRelease);
    try {
      const [a, b] = [world.start('a', ['b']), world.start('b', ['a'])];
      world.until(() => a.dials >= 4);
      for (const { reports, logLines } of [a, b]) {
        const problems = reports.map((each) => each.type === 'linkDown' && each.error.message);
        assert.match(String(problems), /upgrade a to 0\.4\.0 first$/);
        assert.deepEqual(logLines, [`a link was refused: ${problems}`]);
      }
    } finally {
      mocked.mock.restore();
    }
  },
);

onWorld('an idle link stays up with all its streams', (world) => {
  const [a, b] = [world.start('a', ['b']), world.start('b', ['a'])];
  world.run(12 * SECOND_US);
  assert.deepEqual([a.reports.length, b.reports.length], [1, 1]);
  assert.deepEqual([streamsOf(a), streamsOf(b)], [3, 3]);
});

onWorld(
  'both nodes detect a network partition within about six seconds, and reconnect when it heals',
  (world) => {
    const [a, b] = [world.start('a', ['b']), world.start('b', ['a'])];
    world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
    world.network.cut('a');
    world.run(6.5 * SECOND_US);
    for (const node of [a, b]) {
      const last = node.reports.at(-1);
      assert.ok(last?.type === 'linkDown' && last.error.code === 'ERR_DWCP_PEER_UNREACHABLE');
    }
    world.network.repair('a');
    world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
    assert.deepEqual([ups(a).length, ups(b).length], [2, 2]);
    assert.ok(ups(a)[1]?.peerRestarted === false && ups(b)[1]?.peerRestarted === false);
  },
);

onWorld('lost streams are reopened while the link stays up', (world) => {
  const [a, b] = [world.start('a', ['b']), world.start('b', ['a'])];
  world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
  world.network.resetNewest(2);
  world.run(5000);
  assert.equal(streamsOf(a), 1);
  world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
  assert.deepEqual([a.reports.length, b.reports.length], [1, 1]);
});

onWorld(
  'a restarted peer is reported as restarted, whichever side initiates the connection',
  (world) => {
    const [a, b] = [world.start('a', ['b']), world.start('b', ['a'])];
    world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
    world.crash('b');
    world.run(SECOND_US);
    const b2 = world.start('b', ['a']);
    world.until(() => streamsOf(a) === 3 && streamsOf(b2) === 3);
    assert.deepEqual(
      ups(a).map(({ peerRestarted }) => peerRestarted),
      [false, true],
    );
    world.crash('a');
    world.run(SECOND_US);
    const a2 = world.start('a', ['b']);
    world.until(() => streamsOf(a2) === 3 && streamsOf(b2) === 3);
    assert.equal(ups(b2).at(-1)?.peerRestarted, true);
  },
);

onWorld('an unreachable peer is reported once, and retried until it connects', (world) => {
  const a = world.start('a', ['b']);
  world.run(10 * SECOND_US);
  assert.deepEqual(
    a.reports.map((report) => report.type === 'linkDown' && report.error.code),
    ['ERR_DWCP_PEER_UNREACHABLE'],
  );
  const b = world.start('b', ['a']);
  world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
});

onWorld('a node with a full mailbox loses no incoming messages', (world) => {
  const [a, b] = [world.start('a', ['b']), world.start('b', ['a'], { mailboxLimit: 1 })];
  world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
  for (let count = 0; count < 50; count += 1) send(a, `a${count}`);
  world.until(() => received(b).length === 50);
  assert.deepEqual(
    received(b),
    Array.from({ length: 50 }, (_, index) => `a${index}`),
  );
});

onWorld(
  'a link does not reconnect while its node has not accepted its earlier reports',
  (world) => {
    let isDeaf = true;
    const a = world.start('a', ['b'], { isDeaf: () => isDeaf });
    world.run(10 * SECOND_US);
    assert.deepEqual([a.dials, a.reports.length], [1, 0], 'the first failure is not taken');
    isDeaf = false;
    world.run(10 * SECOND_US);
    assert.ok(a.dials > 1, `${a.dials} dials`);
    assert.deepEqual(
      a.reports.map(({ type }) => type),
      ['linkDown'],
    );
    const b = world.start('b', ['a']);
    world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
  },
);

onWorld(
  'a link accepts no new connection while its node has not accepted its earlier reports',
  (world) => {
    let isDeaf = false;
    const a = world.start('a', ['b']);
    const b = world.start('b', ['a'], { isDeaf: () => isDeaf });
    world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
    isDeaf = true;
    world.network.resetNewest(4);
    world.run(5 * SECOND_US);
    assert.equal(ups(a).length, 1);
    isDeaf = false;
    world.until(() => ups(a).length === 2 && ups(b).length === 2);
    assert.deepEqual(
      b.reports.map(({ type }) => type),
      ['linkUp', 'linkDown', 'linkUp'],
    );
  },
);

onWorld(
  'a blocked data port is reported on both hosts, and the link carries messages meanwhile',
  (world) => {
    world.network.blocksBulk = true;
    const [a, b] = [world.start('a', ['b']), world.start('b', ['a'])];
    world.run(15 * SECOND_US);
    const [told, toldByB] = [a, b].map((node) =>
      node.reports.flatMap((report) => (report.type === 'linkTrouble' ? [report.error] : [])),
    );
    assert.equal(told?.length, 1, 'the same reason is told once');
    assert.match(
      told?.[0]?.message ?? '',
      /b is connected, but its migration data port 40\d+ could not be reached/,
    );
    assert.match(
      told?.[0]?.message ?? '',
      /cannot open a data connection for migrations to b:40\d+/,
    );
    assert.match(told?.[0]?.hint ?? '', /TCP port 40\d+ of b/);
    assert.match(
      toldByB?.[0]?.message ?? '',
      /none of its data connections reached port 40\d+ of this host/,
    );
    send(a, 'from a');
    send(b, 'from b');
    world.run(5000);
    assert.deepEqual([received(a), received(b)], [['from b'], ['from a']]);
    world.network.blocksBulk = false;
    world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
    world.run(5000);
    assert.deepEqual([ups(a).length, ups(b).length], [1, 1]);
    assert.deepEqual(a.reports.at(-1), { type: 'linkTrouble', peer: 'b', error: null });
  },
);

onWorld(
  'a data port blocked after the link is up is reported, and the report is cleared when streams reconnect',
  (world) => {
    const [a, b] = [world.start('a', ['b']), world.start('b', ['a'])];
    world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
    world.network.blocksBulk = true;
    world.network.resetNewest(3);
    world.run(10 * SECOND_US);
    world.network.blocksBulk = false;
    world.run(10 * SECOND_US);
    for (const node of [a, b]) {
      const told = node.reports.map((report) =>
        report.type === 'linkTrouble' ? report.error !== null : report.type,
      );
      assert.deepEqual(told, ['linkUp', true, false]);
    }
  },
);

onWorld('a node that is not a configured peer is refused', (world) => {
  const [a, c] = [world.start('a', []), world.start('Z', ['a'])];
  world.run(3 * SECOND_US);
  assert.equal(a.reports.length, 0);
  assert.ok(c.reports.every(({ type }) => type === 'linkDown'));
});

test('a node stopped at any instant leaves no connection and no timer behind', () => {
  for (let instant = 0; instant < 200; instant += 1) {
    const world = new World();
    world.start('a', ['b']);
    world.start('b', ['a']);
    world.run(0);
    // Crash one event later each time, so that a message that just arrived is still queued when the
    // node stops.
    const { world: events } = world.network;
    events.run(SECOND_US, () => events.events > instant >> 1);
    world.crash(instant % 2 === 0 ? 'a' : 'b');
    world.run(5000);
    assert.equal(world.network.connections(), 0, `instant ${instant}`);
    world.stop();
    world.run(6 * SECOND_US);
    for (const { clock } of events.hosts) assert.equal(clock.armed, 0, `instant ${instant}`);
  }
});

onWorld('each session has new keys that match on both sides and differ per direction', (world) => {
  const [a, b] = [world.start('a', ['b']), world.start('b', ['a'])];
  world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
  world.network.cut('a');
  world.run(6.5 * SECOND_US);
  world.network.repair('a');
  world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
  world.crash('b');
  const again = world.start('b', ['a']);
  world.until(() => streamsOf(a) === 3 && streamsOf(again) === 3);
  const turned = [...b.keys, ...again.keys].map((keys) => keys && [keys[1], keys[0]]);
  assert.deepEqual(a.keys, turned);
  assert.equal(a.keys.length, 3);
  assert.equal(new Set(a.keys.flat()).size, 6, 'a key was used twice');
  assert.ok(a.keys.flat().every((key) => key !== null && !/^0+$/.test(key)));
});

onWorld('a refusal that a send finds is the reason that both hosts give', (world) => {
  let refusal: DwcpError | null = null;
  const guard = {
    introduction: () => Uint8Array.of(1),
    onIntroduction() {},
    refusalOf: () => refusal,
  };
  const [a, b] = [world.start('a', ['b'], { guard }), world.start('b', ['a'])];
  world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
  refusal = new DwcpError('ERR_DWCP_CONFIG', 'b is in another cluster');
  send(a, 'secret');
  world.run(5000);
  assert.deepEqual(received(b), []);
  for (const { reports } of [a, b]) {
    const down = reports.find((report) => report.type === 'linkDown');
    assert.match(down?.error.message ?? '', /another cluster/);
  }
});
