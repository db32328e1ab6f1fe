/** A running domain needs no polling while libvirtd would report a change. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { domainXml } from '../../sim/hypervisor/libvirt/definition.ts';
import { buildDomainReference, Domain } from '../../src/hypervisors/libvirt/domain.ts';
import { DomainGuest } from '../../src/hypervisors/libvirt/guest.ts';
import type { DomainId } from '../../src/ports/libvirt/daemon.ts';
import { modelledHosts } from '../libvirt-behaviour/model-fixture.ts';

const ID = { name: 'web', uuid: '00000000-0000-4000-8000-000000000001' };

function quietDomain() {
  const { world, source } = modelledHosts();
  const { daemon } = source;
  const settle = () => world.run(world.nowUs + 200_000);
  daemon.define(domainXml({ ...ID, pageCount: 24 }));
  const domain = daemon.domain(ID.name) ?? assert.fail();
  daemon.start(domain, (started) => assert.ok(started.ok));
  settle();
  const taintNotes: DomainId[] = [];
  const host = { ...source.ports(), noteOwnTaint: (id: DomainId) => void taintNotes.push(id) };
  const reference = buildDomainReference(ID, host.findQemu(ID.name) ?? assert.fail(), 24 * 4096);
  const monitor = new Domain(host, reference);
  const guest = new DomainGuest(monitor);
  const pollTwice = () => {
    for (let polls = 0; polls < 2; polls += 1) {
      guest.state(() => {});
      settle();
    }
  };
  pollTwice();
  assert.ok(guest.isUnchanged);
  return {
    daemon,
    qemu: domain.qemu ?? assert.fail(),
    guest,
    monitor,
    settle,
    pollTwice,
    taintNotes,
  };
}

test("a domain's cached state is invalidated when the domain is paused or its QEMU dies", () => {
  for (const change of ['pause', 'death']) {
    const { qemu, guest, settle } = quietDomain();
    if (change === 'pause') qemu.run('stop');
    else qemu.kill();
    settle();
    assert.ok(!guest.isUnchanged, change);
  }
});

test('a domain is polled while libvirtd is down, and watched again after its restart', () => {
  const { daemon, qemu, guest, settle, pollTwice } = quietDomain();
  daemon.kill();
  settle();
  assert.ok(!guest.isUnchanged);
  daemon.restart();
  pollTwice();
  assert.ok(guest.isUnchanged);
  qemu.run('stop');
  settle();
  assert.ok(!guest.isUnchanged);
});

test("dwcp notes its own taint at a run's first QMP command, and only then", () => {
  const { monitor, settle, taintNotes } = quietDomain();
  for (let commands = 0; commands < 2; commands += 1) {
    monitor.execute('query-status', {}, (answer) => assert.ok(answer.ok));
    settle();
    assert.deepEqual(taintNotes, [ID]);
  }
});
