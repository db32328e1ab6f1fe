import assert from 'node:assert/strict';
import { test } from 'node:test';
import { VM_PROBLEM_CAUSES } from '../../../src/ports/vm-problems.ts';
import { Resume, resumeRefusal } from '../../../src/protocols/vms/resume.ts';
import { BEGIN, DONE, Scene, steps } from './scene.ts';

test("a resume goes to the VM's owner, and a peer's request is never passed on", () => {
  const { known } = Object.assign(new Scene(), { dead: [] });
  assert.deepEqual(steps(new Resume('v', known), BEGIN, DONE, DONE), ['catchUp', 'resume b', 'ok']);
  assert.deepEqual(steps(new Resume('v', known, 1), BEGIN, DONE), [
    'catchUp',
    'ERR_DWCP_NOT_OWNER',
  ]);
});

test('only an owned VM is resumed, and none that is frozen, migrating or different', () => {
  const entry = new Scene().log.get('v');
  const paused = { vm: 'v', host: 'b', isMigrating: false, isFrozen: false, problem: null };
  assert.equal(resumeRefusal(paused, entry), null);
  assert.notEqual(resumeRefusal(paused, null), null);
  for (const change of [{ host: 'a' }, { isMigrating: true }, { isFrozen: true }])
    assert.notEqual(resumeRefusal({ ...paused, ...change }, entry), null);
  assert.deepEqual(
    VM_PROBLEM_CAUSES.filter((problem) => resumeRefusal({ ...paused, problem }, entry) === null),
    ['ioError', 'watchdog'],
  );
});
