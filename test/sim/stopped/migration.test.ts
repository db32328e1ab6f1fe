/** A stopped VM migrates between simulated agents. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { Start } from '../../../src/protocols/vms/start.ts';
import { Stop } from '../../../src/protocols/vms/stop.ts';
import { DiskStorage } from '../../../src/storage/records.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { HOSTS, Site } from './site.ts';

function crashSourceAfterCommit(site: Site): void {
  const { group } = site;
  site.migrate('a', 'b');
  group.until(() => group.node('b').view.heldStoppedVms.has('db'), 'b holds the VM');
  group.host('a').crash();
}

/** b owns the VM, has not put it in place, and has lost its record of it. */
function loseArrival(site: Site): void {
  const { group } = site;
  site.settleError = new DwcpError('ERR_DWCP_CLOSED', 'libvirtd does not run');
  site.migrate('a', 'b');
  site.pass(5);
  new DiskStorage(group.host('b').disk).remove('guest/db', () => {});
  site.pass(1);
  group.host('b').crash();
  site.restart('b');
  site.pass(10);
  assert.equal(group.node('b').ownership.get('db')?.owner, 'b');
}

function declareOff(site: Site): void {
  const { knowledge } = site.group.node('b').vms;
  assert.ok(site.run('b', new Stop('db', { alreadyOff: true }, knowledge)).ok);
}

function assertSourceKeepsVm(site: Site): void {
  site.pass(10);
  const { phase, error } = site.sourceStatus();
  assert.deepEqual([phase, [...site.readyHosts], site.departedHosts], ['failed', ['a'], []]);
  assert.match(`${error?.hint}`, /a keeps its files, and a domain's snapshots/);
  assert.doesNotMatch(`${error?.message} ${error?.hint}`, /process|memory|frozen/);
}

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
      ['arrival', null],
      ['migration', 'while stopped'],
      ['arrival', null],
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

  test(`a source that died after the commit lets go of a VM with ${disks} disks that was started since`, () => {
    const site = new Site(isShared);
    const { group } = site;
    crashSourceAfterCommit(site);
    group.until(() => group.node('b').ownership.get('db') === null, 'b has settled the VM');
    site.run('b', new Start('db', 'b', group.node('b').vms.knowledge));
    assert.deepEqual(site.bootedHosts, ['b']);
    site.restart('a');
    site.pass(10);
    assert.deepEqual(
      [site.sourceStatus().phase, [...site.readyHosts], site.departedHosts],
      ['completed', ['b'], ['a']],
    );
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
      let resumed: boolean | undefined;
      group.node(claimant).actor.tell({
        type: 'claim',
        ...claim,
        done: (outcome) => {
          resumed = outcome.ok ? outcome.value.resumed : assert.fail(outcome.error);
        },
      });
      group.until(() => site.result !== null && resumed !== undefined, 'both end', 60);
      assert.equal(resumed, false);
      assert.deepEqual([site.result?.ok, [...site.readyHosts]], [false, ['a']]);
    });
  }
}

test('a source that died after the commit keeps a VM that was claimed before it was in place', () => {
  const site = new Site(true);
  const { group } = site;
  site.settleError = new DwcpError('ERR_DWCP_CLOSED', 'libvirtd does not run');
  crashSourceAfterCommit(site);
  site.pass(5);
  const { ownership } = group.node('c');
  const epoch = ownership.get('db')?.epoch ?? 0;
  ownership.propose(
    [{ type: 'claim', vm: 'db', host: 'c', epoch, operator: 'op' }],
    null,
    () => {},
  );
  group.until(() => ownership.get('db')?.owner === 'c', 'c has claimed the VM');
  site.run('c', new Start('db', 'c', group.node('c').vms.knowledge));
  assert.ok(site.bootedHosts.includes('c'));
  site.restart('a');
  assertSourceKeepsVm(site);
});

test('the source keeps a VM that is declared off on a destination where it has not arrived', () => {
  const site = new Site(false);
  loseArrival(site);
  declareOff(site);
  assertSourceKeepsVm(site);
});

test('a source that was down keeps a VM that was declared off and started, but never arrived', () => {
  const site = new Site(true);
  loseArrival(site);
  site.group.host('a').crash();
  site.pass(10);
  declareOff(site);
  site.run('b', new Start('db', 'b', site.group.node('b').vms.knowledge));
  assert.deepEqual(site.bootedHosts, ['b']);
  site.restart('a');
  assertSourceKeepsVm(site);
});

test("neither the destination's report of a run nor another host's word proves an arrival", () => {
  const site = new Site(false);
  loseArrival(site);
  const run = { vm: 'db', host: 'b', epoch: site.group.node('b').ownership.get('db')?.epoch ?? 0 };
  site.group.commits('c', { type: 'report', host: 'c', event: { kind: 'arrival', ...run } });
  site.group.commits('b', { type: 'ran', ...run, images: [] });
  assertSourceKeepsVm(site);
});

test('a claim of a stopped VM speaks of no process, whether the copy is undecided or outdated', () => {
  const site = new Site(false);
  const { group } = site;
  const claimAs = (host: string): void => {
    const epoch = group.node(host).ownership.get('db')?.epoch ?? 0;
    group.commits(host, { type: 'claim', vm: 'db', host, epoch, operator: 'op' });
  };
  loseArrival(site);
  claimAs('a');
  site.pass(5);
  const { message, hint } = site.sourceStatus().error ?? assert.fail();
  assert.match(`${hint}`, /--resume-copy/);
  assert.doesNotMatch(message, /process|paused/);

  group.host('a').crash();
  site.pass(10);
  claimAs('c');
  const epoch = group.node('c').ownership.get('db')?.epoch ?? 0;
  group.commits('c', { type: 'claim', vm: 'db', host: 'a', epoch, operator: 'op' });
  site.restart('a');
  assertSourceKeepsVm(site);
});

test("the source lists the cluster's events only once the VM has left it", (t) => {
  const site = new Site(false);
  const { ownership } = site.group.node('a');
  const events = t.mock.method(ownership as Required<typeof ownership>, 'events');
  site.settleError = new DwcpError('ERR_DWCP_CLOSED', 'libvirtd does not run');
  site.migrate('a', 'b');
  site.pass(5);
  assert.deepEqual([ownership.get('db')?.owner, events.mock.callCount()], ['b', 0]);
  site.settleError = null;
  site.awaitReceipt();
  assert.ok(events.mock.callCount() > 0);
});

test("a VM that is slow to settle points to its destination's log, and to a claim only while that host is unreachable", () => {
  const site = new Site(false);
  site.settleError = new DwcpError('ERR_DWCP_CLOSED', 'libvirtd does not run');
  const adviceAfter = (seconds: number): string => {
    site.pass(seconds);
    const { reason, error } = site.sourceStatus();
    assert.equal(reason, `${error?.message}. ${error?.hint}`);
    assert.doesNotMatch(reason, /process|paused|runs/);
    return reason;
  };
  site.migrate('a', 'b');
  const slow = adviceAfter(15);
  assert.match(slow, /has not put it in place.*see the agent's log on b/);
  assert.doesNotMatch(slow, /claim|answer/);
  site.group.host('b').crash();
  assert.match(adviceAfter(30), /dwcp vm claim db --host-is-fenced --from b/);
  site.restart('b');
  assert.equal(adviceAfter(30), slow);
  site.settleError = null;
  site.awaitReceipt();
});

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
  site.restart('a');
  group.until(() => site.bootedHosts.includes('a'), 'autostart boots the VM', 60);
});
