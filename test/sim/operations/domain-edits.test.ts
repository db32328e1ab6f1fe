/** `virsh edit` at moments when the cluster's log cannot follow. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { LibvirtMachine } from '../../../sim/hypervisor/libvirt/host.ts';
import type { SimHost } from '../../../sim/index.ts';
import type { Feature } from '../../../sim/operations/features.ts';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import type { Script } from '../../../sim/operations/operator/script.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { playStory, untilVmsRun } from './story.ts';

interface Scene {
  readonly op: Operator;
  readonly from: SimHost;
  readonly libvirt: LibvirtMachine;
  readonly edited: string;
}

const vm = 'db';

function play(features: readonly Feature[], story: (scene: Scene) => Script): void {
  const result = playStory({ features: ['domains', 'sharedDisk', ...features] }, function* (op) {
    yield* untilVmsRun(op);
    const from = op.hostOf(vm) ?? assert.fail('the VM runs');
    const libvirt = op.site.libvirt?.on(from) ?? assert.fail();
    const xml = libvirt.daemon.domain(vm)?.definition ?? assert.fail();
    yield* story({ op, from, libvirt, edited: xml.replace('>1</vcpu>', '>2</vcpu>') });
    op.site.world.violate('story', 'ended');
  });
  assert.equal(result, 'story: ended');
}

/** Edits the domain on its source at that call to either libvirtd. Returns the migration's error. */
function* migrate({ op, from, libvirt, edited }: Scene, editAt: string | null): Script<string> {
  op.site.journal.on('libvirtCall', (_host, { call }) => {
    if (call === editAt) libvirt.daemon.define(edited);
  });
  const to = op.site.world.hostAt(from.index + 1).name;
  const outcome = yield* op.run(from, { type: 'migrate', vm, options: { to } });
  yield* op.sleep(3);
  return errorTextOf(outcome);
}

for (const [path, features] of [
  ["QEMU's stream", []],
  ['the direct path', ['sharedRam']],
] as const) {
  it(`an edit aborts a migration on ${path}, and the next one carries it`, () => {
    play(features, function* (scene) {
      const { op, from, libvirt } = scene;
      assert.match(yield* migrate(scene, 'prepare'), /definition differs at .domain.vcpu/);
      assert.equal(op.hostOf(vm), from);
      assert.equal(yield* migrate(scene, null), '');
      const { daemon } = op.site.libvirt?.on(op.hostOf(vm) ?? assert.fail()) ?? assert.fail();
      assert.match(daemon.domain(vm)?.definition ?? '', />2<.vcpu>/);
      assert.equal(libvirt.keptDefinitions.size, 0);
    });
  });
}

it("an edit after the switchover is set aside before the source's definition is dropped", () => {
  play([], function* (scene) {
    assert.equal(yield* migrate(scene, 'confirm'), '');
    assert.equal(scene.libvirt.daemon.domain(vm), null);
    assert.deepEqual([...scene.libvirt.keptDefinitions], [scene.edited]);
  });
});

it('an edit that a failover has missed is set aside when its host returns', () => {
  play(['fencing'], function* ({ op, from, libvirt, edited }) {
    op.site.machine(from).powerOff(20 * SECOND_US, true);
    libvirt.daemon.define(edited);
    yield* op.sleep(35);
    assert.equal(libvirt.daemon.domain(vm), null);
    assert.deepEqual([...libvirt.keptDefinitions], [edited]);
  });
});
