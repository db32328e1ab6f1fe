import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { Failover } from '../../../src/protocols/vms/failover.ts';
import { FailoverQueue } from '../../../src/protocols/vms/failover-queue.ts';
import {
  DISTRUSTED_DEVICE_CODE,
  FENCING_FAILED_CODE,
} from '../../../src/protocols/vms/host-fencer.ts';
import type { VmInput } from '../../../src/protocols/vms/procedure.ts';
import { AttestFencing, Takeover } from '../../../src/protocols/vms/takeover.ts';
import { DwcpError, failed } from '../../../src/util/errors.ts';
import { ADMITTED, BEGIN, DONE, Scene, shown, steps, surveyed } from './scene.ts';

const FENCED: VmInput = { type: 'fenced', proof: { owner: 'b', epoch: 1, bootCount: undefined } };
const ERROR = new DwcpError('ERR_DWCP_NOT_OWNER', 'no route');
const FAILED: VmInput = { type: 'failed', error: ERROR };
const CLAIM = { type: 'claim', vm: 'v', epoch: 1, host: 'a', operator: 'fencing' } as const;

describe('the failover target', () => {
  function fencing(scene: Scene): Takeover {
    const takeover = new Takeover('v', scene.known);
    assert.deepEqual(steps(takeover, BEGIN, DONE, DONE), ['catchUp', 'check', 'fenceOwner']);
    return takeover;
  }

  function claimed(scene: Scene): Takeover {
    const takeover = fencing(scene);
    assert.deepEqual(takeover.step(FENCED), [{ type: 'propose', command: CLAIM, timeoutMs: null }]);
    scene.log.apply(CLAIM);
    return takeover;
  }

  it('fences the old host, claims the VM and boots it, in that order', () => {
    assert.deepEqual(steps(claimed(new Scene()), DONE, DONE), ['boot', 'audit, ok']);
  });

  it('goes no further when fencing or the claim fails', () => {
    assert.equal(shown(fencing(new Scene()).step(FAILED)), ERROR.code);
    assert.equal(shown(claimed(new Scene()).step(FAILED)), ERROR.code);
  });

  it('asks its peers in turn to fence if its own fence command fails, but not under PBFT', () => {
    const broken: VmInput = {
      type: 'failed',
      error: new DwcpError(FENCING_FAILED_CODE, 'no route'),
    };
    const log = new OwnershipMachine({ initialVoters: ['a', 'b', 'c', 'd'] });
    const takeover = fencing(Object.assign(new Scene(), { log }));
    assert.deepEqual(takeover.step(broken), [{ type: 'fenceOwner', by: 'c' }]);
    assert.deepEqual(takeover.step(FAILED), [{ type: 'fenceOwner', by: 'd' }]);
    assert.deepEqual(steps(takeover, FENCED, broken), ['claim', FENCING_FAILED_CODE]);
    const objection = new DwcpError(DISTRUSTED_DEVICE_CODE, 'it says off for a running host');
    const overruled = fencing(Object.assign(new Scene(), { log }));
    assert.deepEqual(steps(overruled, broken, { type: 'failed', error: objection }), [
      'fenceOwner',
      FENCING_FAILED_CODE,
    ]);
    const distrustful = fencing(Object.assign(new Scene(), { log, engine: 'pbft' }));
    assert.equal(shown(distrustful.step(broken)), FENCING_FAILED_CODE);
  });

  it('neither fences nor claims while it has an old process or old disks of the VM', () => {
    for (const [flaw, code] of [
      [{ processes: ['v'] }, 'ERR_DWCP_GUEST_STATE'],
      [{ stale: ['a'] }, 'ERR_DWCP_LOCAL_DISK'],
    ] as const) {
      const scene = new Scene();
      const takeover = fencing(scene);
      Object.assign(scene, flaw);
      assert.equal(shown(takeover.step(FENCED)), code);
      assert.deepEqual(steps(new Takeover('v', scene.known), BEGIN, DONE), ['catchUp', code]);
    }
  });

  it("does not boot the VM if the old owner's agent restarted, or the VM was stopped, while the claim was pending", () => {
    for (const event of [
      (scene: Scene) => scene.restartAgent('b'),
      (scene: Scene) => scene.log.apply({ type: 'unregister', vm: 'v', host: 'a', epoch: 2 }),
    ]) {
      const scene = new Scene();
      const takeover = claimed(scene);
      event(scene);
      assert.equal(shown(takeover.step(DONE)), 'ERR_DWCP_NOT_OWNER');
    }
  });
});

describe('a voter', () => {
  it('endorses the failover target only after it has fenced the old host itself', () => {
    const vouch = new AttestFencing('v', 'c', new Scene().known);
    assert.deepEqual(steps(vouch, BEGIN, DONE), ['catchUp', 'fenceOwner']);
    const command = { type: 'vouch', vm: 'v', epoch: 1, host: 'a', inFavourOf: 'c' };
    assert.deepEqual(vouch.step(FENCED), [{ type: 'propose', command, timeoutMs: 10_000 }]);
  });
});

describe('the leader', () => {
  const choice = (scene: Scene, running: Record<string, string[]> = { a: [], c: [] }) =>
    steps(new Failover('v', scene.known), BEGIN, surveyed(running))[1];

  it('does not fail over to the destination of a broken migration, or to hosts with stale disks', () => {
    const scene = new Scene();
    assert.equal(choice(scene), 'admit a');
    assert.equal(choice(Object.assign(new Scene(), { stale: ['a'] })), 'admit c');
    scene.log.apply({ type: 'prepare', vm: 'v', epoch: 1, migrationId: 'm', from: 'b', to: 'a' });
    assert.equal(choice(scene), 'admit c');
    assert.equal(choice(scene, { a: [] }), 'admit a', 'unless no other host is left');
  });

  it('does not fail over a VM that has a frozen copy or local disks', () => {
    assert.equal(choice(new Scene(), { a: [], c: ['v'] }), 'ERR_DWCP_GUEST_STATE');
    const { known } = Object.assign(new Scene(), { diskHost: 'b' });
    assert.equal(shown(new Failover('v', known).step(BEGIN)), 'ERR_DWCP_LOCAL_DISK');
  });

  it('first asks the other voters to endorse the failover under PBFT', () => {
    const { known } = Object.assign(new Scene(), { engine: 'pbft' });
    const asked = steps(new Failover('v', known), BEGIN, surveyed({ a: [] }), ADMITTED, DONE);
    assert.deepEqual(asked, ['survey', 'admit a', 'vouch b,c,d', 'inherit a']);
  });

  it('fails over urgent VMs first, one at a time, warns once, and stops when it loses leadership', () => {
    const scene = new Scene();
    scene.setPriority('w', 'urgent');
    const queue = new FailoverQueue(scene.known);
    const step = (input: Parameters<typeof queue.step>[0]) =>
      queue
        .step(input)
        .map((effect) => ('vm' in effect ? `${effect.type} ${effect.vm}` : effect.type))
        .join(', ');
    const due = () => step({ type: 'due', hosts: ['b'] });
    const tried = (vm: string) => step({ type: 'tried', vm, outcome: failed(ERROR) });
    assert.deepEqual([due(), due()], ['failOver w', '']);
    assert.deepEqual(
      [tried('w'), tried('v'), due()],
      ['warn w, failOver v', 'warn v', 'failOver w'],
    );
    scene.leader = 'c';
    assert.deepEqual([tried('w'), due()], ['', '']);
    scene.leader = 'b';
    assert.equal(due(), 'probeLeader');
  });
});

it('a failover skips each host whose storage is not mounted, and fails if no host is left', () => {
  const unmounted: VmInput = { type: 'failed', error: new DwcpError('ERR_DWCP_NOT_MOUNTED', '') };
  const failover = new Failover('v', new Scene().known);
  const taken = steps(
    failover,
    BEGIN,
    surveyed({ a: [], c: [] }),
    ADMITTED,
    unmounted,
    ADMITTED,
    unmounted,
  );
  assert.deepEqual(taken, [
    'survey',
    'admit a',
    'inherit a',
    'admit c',
    'inherit c',
    'ERR_DWCP_NOT_MOUNTED',
  ]);
});

it("failed fencing postpones the failover of all of a host's VMs, while other failures affect one VM", () => {
  const after = (code: DwcpError['code']) => {
    const queue = new FailoverQueue(new Scene().known);
    const due = () => queue.step({ type: 'due', hosts: ['b'] }).length;
    due();
    const effects = queue.step({
      type: 'tried',
      vm: 'v',
      outcome: failed(new DwcpError(code, '')),
    });
    return [...effects.map(({ type }) => type), ...Array.from({ length: 5 }, due)].join(' ');
  };
  assert.equal(after(FENCING_FAILED_CODE), 'warn warn 0 0 0 0 1');
  assert.equal(after('ERR_DWCP_CONFIG'), 'warn failOver 0 0 0 0 0');
});

it('eight failovers boot at once, and one that is slow or has ended makes room for the next', () => {
  const queue = new FailoverQueue(new Scene().known);
  const next = (input: Parameters<typeof queue.step>[0]): string =>
    queue
      .step(input)
      .map((effect) => (effect.type === 'failOver' ? effect.vm : ''))
      .join();
  const expiredVms = [...'abcdefghijk'];
  const starting = (vm: string): string => next({ type: 'starting', vm });
  assert.equal(next({ type: 'due', hosts: [], expiredVms }), 'a');
  assert.deepEqual(expiredVms.slice(0, 8).map(starting), [...'bcdefgh', '']);
  assert.equal(next({ type: 'due', hosts: [], expiredVms }), '');
  assert.deepEqual([starting('a'), starting('i'), starting('a')], ['i', '', '']);
  assert.equal(next({ type: 'tried', vm: 'c', outcome: { ok: true, value: undefined } }), 'j');
});
