import assert from 'node:assert/strict';
import type { ModeRules } from '../../../src/actors/link/options.ts';
import type { LinkModeStatus, LinkReport } from '../../../src/actors/link/reports.ts';
import type { Outcome } from '../../../src/util/errors.ts';
import { onWorld, SECOND_US, streamsOf, type TestNode, ups, type World } from './links-world.ts';

/** The default rules, except for the durations. */
const RULES: ModeRules = {
  nearUs: 10_000,
  farUs: 50_000,
  wideBytesPerSec: 125e6,
  hysteresis: 0.2,
  confidence: 0.7,
  samples: 5,
  minStayMs: 20_000,
  coolDownMs: 5_000,
  maxPerMinute: 2,
};
const AUTO = { mode: 'auto', modeRules: RULES, streams: 'auto' } as const;

function statusOf(node: TestNode): LinkModeStatus | null {
  const told = node.reports.filter(
    (report): report is LinkReport & { type: 'linkMode' } => report.type === 'linkMode',
  );
  return told.at(-1)?.status ?? null;
}

function modesOf(...nodes: readonly TestNode[]): string[] {
  return nodes.map((node) => statusOf(node)?.mode ?? 'datacenter');
}

function startBoth(world: World): readonly [TestNode, TestNode] {
  const nodes = [world.start('a', ['b'], AUTO), world.start('b', ['a'], AUTO)] as const;
  world.until(() => nodes.every((node) => streamsOf(node) === 4));
  return nodes;
}

/** Sets the link's mode policy, as the node does on an operator's command. */
function force(node: TestNode, policy: LinkModeStatus['policy']): void {
  assert.equal(ups(node).at(-1)?.link.tell({ type: 'setMode', policy }), 'accepted');
}

onWorld(
  'a link mode forced on either host applies to both, until it is set back to auto',
  (world) => {
    const [a, b] = startBoth(world);
    force(a, 'internet');
    world.until(() => modesOf(a, b).every((mode) => mode === 'internet'));
    force(b, 'hybrid');
    world.run(SECOND_US);
    assert.deepEqual(modesOf(a, b), ['internet', 'internet'], 'the more cautious word counts');
    force(a, 'auto');
    world.until(() => modesOf(a, b).every((mode) => mode === 'hybrid'));
    const change = statusOf(a)?.change;
    assert.equal(change?.outcome, 'agreed');
    assert.match(change?.reason ?? '', /an operator at the peer/);
    assert.equal(statusOf(b)?.policy, 'hybrid');
  },
);

onWorld(
  'a mode change adjusts stream count, chunk size and congestion control on both hosts',
  (world) => {
    const [a, b] = startBoth(world);
    force(b, 'hybrid');
    world.until(() => streamsOf(a) === 6 && streamsOf(b) === 6);
    const assertTuned = (chunkBytes: number): void => {
      for (const node of [a, b]) {
        const bulk = ups(node).at(-1)?.bulk;
        assert.equal(bulk?.tuning().chunkBytes, chunkBytes);
        assert.ok(bulk?.lanes().lanes.every((lane) => lane.congestionControl === 'bbr'));
      }
    };
    assertTuned(1024 * 1024);
    force(b, 'internet');
    world.until(() => modesOf(a, b).every((mode) => mode === 'internet'));
    assertTuned(256 * 1024);
  },
);

onWorld(
  'a mode change succeeds even if the kernel lacks its congestion control algorithm',
  (world) => {
    world.network.refusedCongestion = 'bbr';
    const [a, b] = startBoth(world);
    force(a, 'internet');
    world.until(() => modesOf(a, b).every((mode) => mode === 'internet'));
    assert.equal(statusOf(a)?.change?.outcome, 'agreed');
  },
);

onWorld(
  'a link switches to hybrid and then to internet mode as its round-trip time grows',
  (world) => {
    const [a, b] = startBoth(world);
    world.run(10 * SECOND_US);
    assert.deepEqual(
      modesOf(a, b),
      ['datacenter', 'datacenter'],
      'near, at a rate that nobody tried',
    );
    world.network.latencyUs = 15_000;
    world.until(() => modesOf(a, b).every((mode) => mode === 'hybrid'));
    assert.match(statusOf(a)?.change?.reason ?? '', /round trip 3\d\.\d ms, rate unknown/);
    assert.equal(statusOf(a)?.change?.forced, false);
    world.network.latencyUs = 40_000;
    world.run(10 * SECOND_US);
    assert.deepEqual(modesOf(a, b), ['hybrid', 'hybrid'], 'it was chosen a moment ago');
    world.until(() => modesOf(a, b).every((mode) => mode === 'internet'), 30 * SECOND_US);
  },
);

onWorld(
  'a saturated low-bandwidth link switches to internet mode within about two seconds',
  (world) => {
    const [a, b] = startBoth(world);
    world.run(2 * SECOND_US);
    world.network.loads.set('b', { laneBytesPerSec: 1e6, wireBytesPerSec: 4e6 });
    const pipe = { transferId: 1, epoch: 1, windowBytes: 2 ** 16, onFailure: () => {} };
    ups(b)[0]?.bulk.writePipe(pipe);
    const sinceUs = world.nowUs;
    world.until(() => modesOf(a, b).every((mode) => mode === 'internet'));
    assert.ok(world.nowUs - sinceUs < 1.5 * SECOND_US, 'opening the transfer wakes the link');
    const change = statusOf(a)?.change;
    assert.match(change?.reason ?? '', /measured by the peer/);
  },
);

onWorld('a link notices a load on a transfer that has long been quiet', (world) => {
  const [a, b] = startBoth(world);
  world.run(10 * SECOND_US);
  world.network.loads.set('b', { laneBytesPerSec: 1e6, wireBytesPerSec: 4e6 });
  world.until(() => modesOf(a, b).every((mode) => mode === 'internet'), 3.5 * SECOND_US);
});

for (const resetAtMs of [0, 40, 80, 120, 160]) {
  onWorld(`a busy link that reconnects at ${resetAtMs} ms goes on measuring its path`, (world) => {
    const [a, b] = startBoth(world);
    world.network.loads.set('a', { laneBytesPerSec: 1e9, wireBytesPerSec: 4e9 });
    world.run(4 * SECOND_US + resetAtMs * 1000);
    world.network.resetNewest(5);
    world.network.loads.set('a', { laneBytesPerSec: 1e6, wireBytesPerSec: 4e6 });
    world.until(() => ups(a).length === 2);
    world.until(() => modesOf(a, b).every((mode) => mode === 'internet'), 5 * SECOND_US);
  });
}

onWorld('an idle link costs a ping, a pong and a tick on each host every two seconds', (world) => {
  const nodes = startBoth(world);
  const handled = () => nodes.reduce((sum, { host }) => sum + host.counters().messages, 0);
  world.run(5 * SECOND_US);
  const before = handled();
  world.run(60 * SECOND_US);
  assert.equal(handled() - before, 4 * 30);
});

onWorld('a forced link mode survives a restart of the peer, which adopts it again', (world) => {
  const [a] = startBoth(world);
  force(a, 'internet');
  world.until(() => modesOf(a).includes('internet'));
  world.crash('b');
  const b = world.start('b', ['a'], AUTO);
  world.until(() => modesOf(b).includes('internet'));
  assert.deepEqual(modesOf(a), ['internet']);
});

onWorld(
  'flapping latency changes the link mode no more often than the rate limit allows',
  (world) => {
    const [a] = startBoth(world);
    world.network.loads.set('a', { laneBytesPerSec: 500e6, wireBytesPerSec: 1e9 });
    for (let turn = 0; turn < 12; turn += 1) {
      world.network.latencyUs = turn % 2 === 0 ? 80_000 : 500;
      world.run(10 * SECOND_US);
    }
    const changes = new Set(
      a.reports.flatMap((report) =>
        report.type === 'linkMode' && report.status.change ? [report.status.change.number] : [],
      ),
    );
    assert.ok(changes.size >= 2 && changes.size <= 4, `${changes.size} in two minutes`);
  },
);

onWorld(
  'a migration that does not converge can request compression and more streams from its link',
  (world) => {
    const [a, b] = startBoth(world);
    const press = (node: TestNode, what: 'compress' | 'streams'): string | null => {
      const answers: Outcome<void>[] = [];
      const done = (outcome: Outcome<void>): void => void answers.push(outcome);
      ups(node).at(-1)?.link.tell({ type: 'press', migrationId: 'm1', what, done });
      world.until(() => answers.length === 1);
      const [answer] = answers;
      return answer?.ok === false ? answer.error.message : null;
    };
    assert.equal(press(a, 'compress'), null);
    assert.equal(press(a, 'streams'), null);
    world.until(() => streamsOf(a) === 5);
    assert.equal(press(b, 'streams'), null, 'who does not dial wishes for it');
    world.until(() => streamsOf(a) === 6);
    ups(a).at(-1)?.link.tell({ type: 'release', migrationId: 'm1' });
    force(a, 'internet');
    world.until(() => modesOf(a, b).every((mode) => mode === 'internet'));
    assert.match(press(a, 'compress') ?? '', /already uses adaptive compression/);
  },
);

onWorld('a link with a fixed stream count refuses a request for more streams', (world) => {
  const a = world.start('a', ['b'], { streams: 2 });
  world.start('b', ['a'], { streams: 2 });
  world.until(() => streamsOf(a) === 2);
  let message = '';
  const done = (outcome: Outcome<void>): void => {
    message = outcome.ok ? 'done' : outcome.error.message;
  };
  ups(a).at(-1)?.link.tell({ type: 'press', migrationId: 'm1', what: 'streams', done });
  world.until(() => message !== '');
  assert.equal(message, 'the number of streams is fixed at 2');
  assert.equal(streamsOf(a), 2);
});
