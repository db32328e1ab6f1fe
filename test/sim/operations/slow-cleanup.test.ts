/** libvirt lists a domain as running for a while after its QEMU has exited. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { SimHost } from '../../../sim/index.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import type { Script } from '../../../sim/operations/operator/script.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { playStory, untilVmsRun } from './story.ts';

const vm = 'db';

function play(story: (op: Operator, host: SimHost) => Script): void {
  const result = playStory({ features: ['domains', 'sharedDisk'] }, function* (op) {
    yield* untilVmsRun(op);
    const host = op.hostOf(vm) ?? assert.fail('the VM runs');
    const { daemon } = op.site.libvirt?.on(host) ?? assert.fail();
    daemon.cleanupUs = 5 * SECOND_US;
    yield* story(op, host);
    op.site.world.violate('story', 'ended');
  });
  assert.equal(result, 'story: ended');
}

it('a domain is not registered again while libvirt cleans up after it', () => {
  play(function* (op, host) {
    const proposed: string[] = [];
    op.site.journal.on('proposed', (_host, { command }) => void proposed.push(command.type));
    op.begin(host, { type: 'stop', vm, force: false }, () => {});
    yield* op.sleep(15);
    assert.ok(proposed.includes('unregister'));
    assert.ok(!proposed.includes('register'));
  });
});

it('a start whose QEMU exits at once has failed for certain', () => {
  play(function* (op, host) {
    yield* op.run(host, { type: 'stop', vm, force: true });
    yield* op.sleep(6);
    op.site.journal.on('copyStarted', (_host, { copy }) => {
      host.after(1, 'exit', () => op.site.copies.kill(copy));
    });
    const started = yield* op.run(host, { type: 'start', vm, host: host.name });
    assert.equal(started.ok || started.error.code, 'ERR_DWCP_GUEST_FAILED');
  });
});
