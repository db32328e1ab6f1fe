import assert from 'node:assert/strict';
import { test } from 'node:test';
import { VM_DEFINITION_PREFIX } from '../../../src/ports/ownership/types.ts';
import { buildStartNonce, NONCE_MARKS } from '../../../src/protocols/ownership/start-nonce.ts';
import { isStopping, isStopUnfinished } from '../../../src/protocols/vms/restart/wanted.ts';
import { LoggedVm, VM } from './logged-vm.ts';

class StoppingVm extends LoggedVm {
  askToStop(): this {
    this.must({ type: 'put', host: 'a', key: VM_DEFINITION_PREFIX + VM, revision: 0, text: '{}' });
    return this.start('a').end('boot');
  }

  end(bootId: string | null): this {
    this.must({ type: 'ended', ...this.run, ending: 'stopped', bootId });
    return this;
  }

  get verdict(): string {
    const knowledge = { log: () => this.machine } as never;
    if (isStopUnfinished(VM, knowledge)) return 'a failover finishes the stop';
    return isStopping(VM, knowledge) ? 'it stays with its owner' : 'it fails over';
  }
}

test('a VM that ignored its power button and then left dwcp stays with its owner', () => {
  const log = new StoppingVm().askToStop();
  assert.equal(log.verdict, 'a failover finishes the stop');
  assert.equal(log.end(null).verdict, 'it stays with its owner');
  assert.equal(log.end('boot').verdict, 'it stays with its owner');
});

test('a stop that 0.3.0 logged may be a release, so its VM stays with its owner', () => {
  const log = new StoppingVm('raft', false);
  const nonce = buildStartNonce('d', '2');
  log.must({
    type: 'begin',
    host: 'd',
    bootCount: 2,
    nonce: nonce.replace(NONCE_MARKS.format7 + NONCE_MARKS.format6, ''),
  });
  log.upgrade();
  assert.deepEqual(
    [log.askToStop().verdict, log.machine.format.number],
    ['it stays with its owner', 4],
  );
  log.must({ type: 'begin', host: 'd', bootCount: 3, nonce });
  log.upgrade();
  assert.deepEqual([log.verdict, log.machine.format.number], ['it stays with its owner', 7]);
});

test('a stop outlasts one failover after another, but not the claim of an operator', () => {
  const log = new StoppingVm().askToStop();
  for (const host of ['b', 'c']) {
    log.must({ type: 'claim', ...log.run, host, operator: 'fencing' });
    assert.equal(log.verdict, 'a failover finishes the stop');
  }
  assert.equal(log.claim('d').verdict, 'it fails over');
});
