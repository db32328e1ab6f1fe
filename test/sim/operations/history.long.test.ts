/** What the history says after outages, stalls, power cuts and shutdowns. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { SimQemu } from '../../../sim/hypervisor/qemu/qemu.ts';
import type { SimHost } from '../../../sim/index.ts';
import type { Feature } from '../../../sim/operations/features.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import type { Script } from '../../../sim/operations/operator/script.ts';
import { protectVms, whileCutOff } from '../../../sim/operations/tasks/leases.ts';
import { shutDownHost } from '../../../sim/operations/tasks/reboots.ts';
import type { ClusterEvent } from '../../../src/ports/events.ts';
import { eventColumns } from '../../../src/protocols/events/wording.ts';
import { playStory, untilVmsRun } from './story.ts';

const vm = 'db';
const SECOND_US = 1_000_000;

interface Scene {
  readonly op: Operator;
  readonly qemu: SimQemu;
  readonly host: SimHost;
  readonly others: readonly SimHost[];
  /** The events of a VM, a host, or with '' the cluster, since the scene began. */
  readonly events: (subject: string) => readonly ClusterEvent[];
  readonly text: (subject: string) => string;
}

function play(features: readonly Feature[], story: (scene: Scene) => Script): void {
  const options = { features: ['sharedDisk', ...features], durationSec: 900 } as const;
  const result = playStory(options, function* (op) {
    yield* untilVmsRun(op);
    if (features.includes('protection')) yield* protectVms(op);
    yield* op.sleep(6);
    const qemu = op.site.copies.of(vm)[0]?.process as SimQemu;
    const host = qemu.simHost;
    const history = () => op.site.agents.node(host)?.events ?? assert.fail('the agent runs');
    const after = history().lastId;
    const events = (subject: string) =>
      history()
        .list({ after })
        .filter((event) => eventColumns(event).subject === subject)
        .filter(({ kind }) => kind !== 'agentStart' && !/^failover./.test(kind));
    const text = (subject: string) =>
      events(subject)
        .map(eventColumns)
        .map(({ what, why }) => (why ? `${what}: ${why}\n` : `${what}\n`))
        .join('');
    const others = op.site.world.hosts.filter((other) => other !== host);
    yield* story({ op, qemu, host, others, events, text });
    op.site.world.violate('story', 'ended');
  });
  assert.equal(result, 'story: ended');
}

function assertLength(event: ClusterEvent | undefined, minSec: number, maxSec: number): void {
  const seconds = ((event?.atMs ?? 0) - (event?.beganAtMs ?? 0)) / 1000;
  assert.ok(seconds >= minSec && seconds <= maxSec, `${event?.kind} lasted ${seconds} s`);
}

for (const restartsAgent of [false, true])
  it(`a switch's reboot is one lost quorum and one pause${restartsAgent ? ', although the agent restarts' : ''}`, () => {
    play(['protection'], function* ({ op, host, events, text }) {
      function* outage(): Script {
        yield* op.sleep(40);
        if (restartsAgent) op.site.machine(host).stopAgent(SECOND_US);
        yield* op.sleep(20);
      }
      yield* whileCutOff(op, op.site.world.hosts, outage());
      yield* op.sleep(30);
      assert.match(text(vm), /^paused on \S+: its host could not renew its lease\nresumed .*\n$/);
      assertLength(events(vm)[1], 50, 70);
      assert.match(text(''), /^quorum was lost for \d+ s\n$/);
      assertLength(events('')[0], 56, 72);
      for (const { name } of op.site.world.hosts) assert.equal(text(name), '');
    });
  });

it('a host that is cut off alone loses its VM, and the cluster keeps its quorum', () => {
  play(['protection'], function* ({ op, host, text }) {
    yield* whileCutOff(op, [host], op.sleep(60));
    yield* op.sleep(20);
    assert.match(text(vm), /failed over.*\npaused .*\nkilled on \S+: another host had taken it/s);
    assert.match(
      text(host.name),
      /^went down: it stopped answering\ncame back after .*cut off.*\n$/,
    );
    assert.equal(text(''), '');
  });
});

it('a kill by the guard is not blamed on the host, although no agent saw it', () => {
  play(['protection'], function* ({ op, host, text }) {
    op.site.machine(host).stopAgent(60 * SECOND_US);
    yield* op.sleep(80);
    assert.match(text(vm), /killed on \S+: .*the guard kills/);
    assert.match(text(host.name), /came back after .*its agent had crashed/);
  });
});

it('a lost quorum has its length, whichever of the hosts is elected afterwards', () => {
  play([], function* ({ op, others, events }) {
    for (let round = 1; round <= 4; round++) {
      for (const other of others) op.site.machine(other).stopAgent(30 * SECOND_US);
      yield* op.sleep(50);
      assert.equal(events('').length, round);
      assertLength(events('').at(-1), 27, 38);
    }
  });
});

it('a power cut of the whole site is recorded by each host when it is back', () => {
  play([], function* ({ op, host, events, text }) {
    for (const machine of op.site.machines) machine.powerOff(300 * SECOND_US, true);
    yield* op.sleep(330);
    for (const { name } of op.site.world.hosts) {
      assert.match(text(name), /^went down: it lost power.*\ncame back after \d min\n$/);
      assertLength(events(name)[1], 299, 362);
    }
    assert.match(text(''), /^quorum was lost for \d min\n$/);
    assert.match(text(vm), new RegExp(`^stopped on ${host.name}: it ended with its host\n`));
  });
});

for (const [ignoresPowerButton, end] of [
  [false, /^stopped on \S+: it shut down with its host\n/],
  [true, /^stopped on \S+: it was killed, because it did not shut down in time/],
] as const)
  it(`a host that reboots in good order says so, and whether it ${ignoresPowerButton ? 'killed' : 'shut down'} a VM`, () => {
    play([], function* ({ op, qemu, host, text }) {
      qemu.ignoresPowerButton = ignoresPowerButton;
      yield* shutDownHost(op, host, false, 40 * SECOND_US);
      yield* op.sleep(60);
      assert.match(
        text(host.name),
        /^went down: it shut down in good order\ncame back after .*\n$/,
      );
      assert.match(text(vm), end);
    });
  });

it('an agent that was stopped is told from a host that went down', () => {
  play([], function* ({ op, host, text }) {
    yield* op.run(host, { type: 'releaseLease' });
    // A real agent waits for its records as it closes them.
    yield* op.sleep(0.5);
    op.site.machine(host).stopAgent(40 * SECOND_US);
    yield* op.sleep(55);
    assert.match(
      text(host.name),
      /came back .*the host had stayed up, and its agent had been stopped/,
    );
    assert.equal(text(vm), '');
  });
});

it('a shutdown is told from a forced stop, also from one that follows it', () => {
  play([], function* ({ op, qemu, host, text }) {
    qemu.ignoresPowerButton = true;
    op.begin(host, { type: 'stop', vm, force: false }, () => {});
    yield* op.sleep(2);
    assert.ok((yield* op.run(host, { type: 'stop', vm, force: true })).ok);
    assert.ok((yield* op.run(host, { type: 'start', vm })).ok);
    assert.ok((yield* op.run(host, { type: 'stop', vm, force: false })).ok);
    yield* op.sleep(2);
    assert.match(text(vm), /^stopped .*forced off\nstarted .*\nstopped .*asked to shut down\n$/);
  });
});

it('a pause through the hypervisor is recorded unless it is short', () => {
  play([], function* ({ op, qemu, events }) {
    for (const seconds of [1, 20]) {
      qemu.run('stop');
      yield* op.sleep(seconds);
      qemu.run('cont');
      yield* op.sleep(3);
    }
    assert.equal(events(vm).length, 2);
    assertLength(events(vm)[1], 19, 21);
  });
});

it('a pause for an I/O error has its cause, and outlasts a restart of the agent', () => {
  play([], function* ({ op, qemu, host, events, text }) {
    qemu.enter('io-error');
    yield* op.sleep(10);
    op.site.machine(host).stopAgent(SECOND_US);
    yield* op.sleep(20);
    assert.ok((yield* op.run(host, { type: 'resume', vm })).ok);
    yield* op.sleep(5);
    assert.match(text(vm), /^paused on \S+: .*I\/O error\nresumed .*\n$/);
    assertLength(events(vm)[1], 29, 34);
  });
});
