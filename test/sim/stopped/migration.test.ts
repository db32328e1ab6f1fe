/** A stopped VM migrates between simulated agents. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { Start } from '../../../src/protocols/vms/start.ts';
import { Stop } from '../../../src/protocols/vms/stop.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { HOSTS, Site } from './site.ts';

test('a stopped VM migrates there and back, and can start as soon as its receipt has come', () => {
  const site = new Site(false);
  for (const [at, [from, to]] of (
    [
      ['a', 'b'],
      ['b', 'a'],
    ] as const
  ).entries()) {
    site.migrate(from, to, at + 1);
    const { isStopped, stoppedMs, verified, warnings } = site.awaitReceipt();
    assert.deepEqual([isStopped, stoppedMs, verified, warnings], [true, 0, true, []]);
    assert.equal(site.group.node(from).ownership.get('db'), null);
    assert.deepEqual([...site.readyHosts], [to]);
    site.awaitRest();
    assert.deepEqual(site.bootableHosts(), [to]);
  }
  assert.deepEqual(site.bootedHosts, []);
  const events = site.group.node('c').log.machine.events.about({ vm: 'db' });
  assert.deepEqual(
    events.filter(({ kind }) => kind !== 'definition').map(({ kind, detail }) => [kind, detail]),
    [
      ['migration', 'while stopped'],
      ['migration', 'while stopped'],
    ],
  );
});

test('no host starts a stopped VM at any moment of its migration', () => {
  const site = new Site(true);
  const { group } = site;
  site.migrate('a', 'b');
  group.until(() => group.node('a').view.heldStoppedVms.has('db'), 'the source holds the VM');
  let refusals = 0;
  while (site.readyHosts.has('a') && !site.readyHosts.has('b')) {
    // The last start may outlast the migration, and then rightly boots the VM.
    assert.deepEqual(site.bootedHosts, []);
    const host = HOSTS[refusals % HOSTS.length] ?? '';
    assert.equal(site.run(host, new Start('db', host, group.node(host).vms.knowledge)).ok, false);
    refusals += 1;
  }
  assert.ok(refusals >= HOSTS.length);
  assert.ok(site.bootedHosts.length === 0 || site.readyHosts.has('b'));
  site.awaitReceipt();
});

for (const isShared of [false, true]) {
  const disks = isShared ? 'shared' : 'local';

  test(`the source keeps a VM with ${disks} disks until the destination has it in place`, () => {
    const site = new Site(isShared);
    site.settleError = new DwcpError('ERR_DWCP_CLOSED', 'libvirtd does not run');
    site.migrate('a', 'b');
    site.pass(15);
    assert.equal(site.group.node('a').ownership.get('db')?.owner, 'b');
    const stopped = site.run(
      'b',
      new Stop('db', { force: true }, site.group.node('b').vms.knowledge),
    );
    assert.deepEqual([stopped.ok, site.result, [...site.readyHosts]], [false, null, ['a']]);
    site.settleError = null;
    site.awaitReceipt();
    assert.deepEqual([...site.readyHosts], ['b']);
  });

  for (const claimant of ['a', 'c']) {
    test(`the source keeps a VM with ${disks} disks that ${claimant} claims from a destination that died after the commit`, () => {
      const site = new Site(isShared);
      const { group } = site;
      site.migrate('a', 'b');
      group.until(() => group.node('b').view.heldStoppedVms.has('db'), 'b has answered the source');
      site.pass(0.1);
      group.host('b').crash();
      site.pass(30);
      const claim = { guestName: 'db', operator: 'op', parameters: { resumeCopy: true } };
      group.node(claimant).actor.tell({ type: 'claim', ...claim, done: () => {} });
      group.until(() => site.result !== null, 'the migration ends', 60);
      assert.deepEqual([site.result?.ok, [...site.readyHosts]], [false, ['a']]);
    });
  }
}

test('a failed migration leaves autostart as it was', () => {
  const site = new Site(false);
  const { group } = site;
  const { ownership, log, view } = group.node('a');
  const logAs = (command: OwnershipCommand): void => {
    ownership.propose([command], null, () => {});
    site.pass(1);
  };
  logAs({ type: 'register', vm: 'db', host: 'a' });
  const run = { vm: 'db', host: 'a', epoch: ownership.get('db')?.epoch ?? 0 };
  logAs({ type: 'ended', ...run, ending: 'shutDown', bootId: site.bootId });
  logAs({ type: 'unregister', ...run });

  site.migrate('a', 'b');
  group.until(() => view.heldStoppedVms.has('db'), 'the source holds the VM');
  const restored = new OwnershipMachine({ initialVoters: HOSTS });
  restored.restore(log.machine.encode());
  restored.apply({ type: 'unregister', ...run, epoch: ownership.get('db')?.epoch ?? 0 });
  assert.equal(restored.wantedVmStates.runEndByVm.get('db')?.ending, 'shutDown');
  group.node('a').actor.tell({ type: 'cancel', migrationId: 'm1', done: () => {} });
  site.awaitRest();
  site.pass(5);
  assert.deepEqual([site.result?.ok, site.bootedHosts], [false, []]);

  site.bootId = 'next boot';
  group.host('a').crash();
  group.host('a').restart();
  group.agents.boot(group.host('a'));
  group.until(() => site.bootedHosts.includes('a'), 'autostart boots the VM', 60);
});
