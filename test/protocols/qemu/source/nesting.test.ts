import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { QmpSequence } from '../../../../src/protocols/vmm/qmp-sequence.ts';
import {
  checkNestingAtStart,
  nestedGuestSwitchoverError,
  nestingObstacle,
} from '../../../../src/protocols/vmm/source/nesting.ts';
import { DwcpError, failed, succeeded } from '../../../../src/util/errors.ts';
import { REFUSAL, TIMEOUT } from './bench.ts';

/** Answers by command or property. QEMU refuses whatever `answers` lacks. */
function play<T>(sequence: QmpSequence<T>, answers: Readonly<Record<string, unknown>>): T {
  let next = sequence.next([]);
  while (!next.done) {
    const found = next.value.map(
      ({ command, args }) => answers[String(args['property'] ?? command)] ?? REFUSAL,
    );
    next = sequence.next(
      found.map((each) => (each instanceof DwcpError ? failed(each) : succeeded(each))),
    );
  }
  return next.value;
}

function vcpu(values: object): object {
  return { stats: Object.entries(values).map(([name, value]) => ({ name, value })) };
}

const KVM = { 'query-kvm': { enabled: true }, 'query-cpus-fast': [{ 'qom-path': '/cpu' }] };
const PLAIN = vcpu({ nested_run: 0, guest_mode: false });

test('a vCPU that entered a nested guest, or migrated in while inside one, rules out the direct path', () => {
  for (const values of [
    { nested_run: 3, guest_mode: false },
    { nested_run: 0, guest_mode: true },
    { nested_run: 0, guest_mode: 1 },
  ]) {
    const answers = { ...KVM, 'query-stats': [PLAIN, vcpu(values)] };
    assert.match(play(nestingObstacle(), answers) ?? '', /has run nested guests/);
    assert.throws(() => play(checkNestingAtStart('vm'), answers), /has run nested guests/);
    assert.notEqual(nestedGuestSwitchoverError('vm', answers['query-stats']), null);
  }
});

test('a KVM VM is checked for nested guests again once paused, and an emulated VM is not', () => {
  assert.equal(play(checkNestingAtStart('vm'), { ...KVM, 'query-stats': [PLAIN] }), true);
  assert.equal(nestedGuestSwitchoverError('vm', [PLAIN]), null);
  for (const tcg of [
    { 'query-kvm': { enabled: false } },
    { 'query-accelerators': { enabled: 'tcg' } },
  ])
    assert.equal(play(checkNestingAtStart('vm'), tcg), false);
});

test('without complete KVM statistics, the direct path is used only if the CPU lacks nested virtualization', () => {
  for (const stats of [REFUSAL, [], 'garbled', [PLAIN, vcpu({ nested_run: 0 })]]) {
    const obstacle = (cpu: object): string | null =>
      play(nestingObstacle(), { ...KVM, 'query-stats': stats, ...cpu });
    assert.equal(obstacle({ vmx: false, svm: false }), null);
    for (const cpu of [{ vmx: true, svm: false }, { vmx: false, svm: true }, {}])
      assert.match(obstacle(cpu) ?? '', /does not report/);
    assert.notEqual(nestedGuestSwitchoverError('vm', stats), null);
  }
  assert.throws(() => play(nestingObstacle(), { ...KVM, 'query-stats': TIMEOUT }), TIMEOUT);
});
