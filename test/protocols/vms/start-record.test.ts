import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Adopt } from '../../../src/protocols/vms/adoption.ts';
import { adoptionPlan } from '../../../src/protocols/vms/boot.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { Scene } from './scene.ts';

test('a start unregisters an ended run, and records itself, before it registers the VM', () => {
  const { log, known } = new Scene();
  const register = { type: 'register', vm: 'x', host: known.self } as const;
  log.apply(register);
  const { epoch } = log.get('x') ?? assert.fail();
  const unregister = { ...register, type: 'unregister', epoch } as const;
  const adopt = new Adopt({ name: 'x', plan: adoptionPlan('x', known) }, known, () => 'renew');
  assert.deepEqual(adopt.step({ type: 'begin' }), [{ type: 'propose', command: unregister }]);
  const [next] = adopt.step({ type: 'answered', outcome: succeeded(log.apply(unregister)) });
  assert.equal(next?.type, 'recordStart');
  assert.deepEqual(adopt.step({ type: 'startRecorded', outcome: succeeded(undefined) }), [
    { type: 'propose', command: register },
  ]);
});
