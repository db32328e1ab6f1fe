/** What cancels the start of a domain while the embedder's program prepares for it. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import { type Script, wait } from '../../../sim/operations/operator/script.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { virshStart } from '../../../sim/operations/tasks/virsh.ts';
import type { SimHost } from '../../../sim/world/world.ts';
import { DwcpError, succeeded } from '../../../src/util/errors.ts';
import { playStory, untilVmsRun } from './story.ts';

type Story = (op: Operator, home: SimHost, other: SimHost) => Script;

const STOP = { type: 'stop', vm: 'cache', force: true } as const;
const RUNS = 'story: runs';
const OFF = 'story: off';

/** Calls `begin`, and waits until a host's `prepare` runs. The returned script lets it succeed. */
function* untilPreparing(op: Operator, begin: () => void): Script<Script> {
  const { world, agents, copies } = op.site;
  let hasAccepted = false;
  const accept = yield* wait<() => void>((resume) => {
    for (const host of world.hosts) {
      (agents.node(host) ?? assert.fail()).view.embedderPreparations = {
        isPreparationNeeded: () => true,
        prepare: ({ vm }, done) => {
          const answer = () => void host.after(0, 'prepared', () => done(succeeded(undefined)));
          if (hasAccepted || vm !== 'cache') answer();
          else resume(answer);
          return () => {};
        },
      };
    }
    begin();
  });
  return (function* () {
    hasAccepted = true;
    accept();
    yield* op.sleep(3);
    world.violate('story', copies.of('cache').length > 0 ? 'runs' : 'off');
  })();
}

function unmount({ site }: Operator, host: SimHost): void {
  site.machine(host).mountProblem = () => new DwcpError('ERR_DWCP_NOT_MOUNTED', 'not mounted');
}

/** Ends the domain's run, starts it with virsh, and plays `story` during the preparation. */
function outcomeOf(ending: 'stopped' | 'killed', story: Story): string | null {
  return playStory({ features: ['domains', 'reboots'] }, function* (op) {
    const { site } = op;
    yield* untilVmsRun(op);
    const vm = site.vms.find(({ name }) => name === 'cache') ?? assert.fail();
    const home = op.hostOf(vm.name) ?? assert.fail();
    if (ending === 'stopped') yield* op.run(home, STOP);
    else site.copies.kill(site.copies.of(vm.name)[0] ?? assert.fail());
    while (op.ownerOf(home, vm.name) !== null) yield* op.sleep(0.1);
    const finish = yield* untilPreparing(op, () => virshStart(site, vm, home));
    yield* story(op, home, site.world.hostAt(home.index + 1));
    yield* finish;
  });
}

it('while virsh start awaits the preparation hook, a stop sent to another host fails and names the starting host', () => {
  const story: Story = function* (op, home, other) {
    assert.match(errorTextOf(yield* op.run(other, STOP)), RegExp(`starting on "${home.name}"`));
  };
  assert.equal(outcomeOf('stopped', story), RUNS);
});

it('while virsh start of a crashed domain awaits the preparation hook, a stop succeeds and cancels the start', () => {
  const story: Story = function* (op, _, other) {
    assert.equal(errorTextOf(yield* op.run(other, STOP)), '');
  };
  assert.equal(outcomeOf('killed', story), OFF);
});

it('draining the host cancels a virsh start that awaits the preparation hook', () => {
  const story: Story = function* (op, { name: host }, other) {
    assert.ok((yield* op.run(other, { type: 'setDrained', host, isDrained: true })).ok);
  };
  assert.equal(outcomeOf('stopped', story), OFF);
});

it('shutting down the host cancels a virsh start that awaits the preparation hook', () => {
  const story: Story = function* (op, home) {
    assert.ok((yield* op.run(home, { type: 'prepareShutdown', isPowerOff: false })).ok);
  };
  assert.equal(outcomeOf('stopped', story), OFF);
});

it('unmounting the storage cancels a virsh start that awaits the preparation hook', () => {
  const story: Story = function* (op, home) {
    yield* op.sleep(1);
    unmount(op, home);
  };
  assert.equal(outcomeOf('stopped', story), OFF);
});

it('a failover boots a domain only if its storage is still mounted after the preparation hook finishes', () => {
  const failOver = (isMounted: boolean): string | null =>
    playStory({ features: ['domains', 'reboots', 'fencing'] }, function* (op) {
      const { site } = op;
      yield* untilVmsRun(op);
      const owner = site.machine(op.hostOf('cache') ?? assert.fail());
      const finish = yield* untilPreparing(op, () => owner.powerOff(100 * SECOND_US, false));
      if (!isMounted) for (const host of site.world.hosts) unmount(op, host);
      yield* finish;
    });
  assert.deepEqual([true, false].map(failOver), [RUNS, OFF]);
});
