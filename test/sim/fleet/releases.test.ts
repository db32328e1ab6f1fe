/** A defined QEMU VM is released on whole agents, and operators try to start it again. */

import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { bootGuest } from '../../../sim/agents/boot-guest.ts';
import { SimQemu } from '../../../sim/hypervisor/qemu/qemu.ts';
import { recordQemu } from '../../../sim/hypervisor/qemu/run-directory.ts';
import { simQemuGuest } from '../../../sim/hypervisor/source/guest.ts';
import { send } from '../../../sim/operations/operator/commands.ts';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import { guestSpecOf } from '../../../sim/operations/site/catalog.ts';
import type { Guest } from '../../../src/ports/hypervisor.ts';
import type { VmSpec } from '../../../src/ports/vms.ts';
import { isStopping, isStopUnfinished } from '../../../src/protocols/vms/restart/wanted.ts';
import { type Completion, type Outcome, succeeded } from '../../../src/util/errors.ts';
import { isGate } from '../../util/gate.ts';
import { refusal } from '../agent-group.ts';
import { Site, THREE, VM } from './site.ts';

const SPEC: VmSpec = { kind: 'qemu', args: ['-m', '1M'], sharedDisks: [], localDisks: [] };
const STILL_RUNS = /"db" was released, and is still running on "a" as process \d+.*vm adopt db/;
/** Each kill needs a new world, so not every event gets one. */
const EVENTS_BETWEEN_KILLS = isGate ? 12 : 4;

/** The VM has autostart, and runs on a. */
function siteWithVm(): Site {
  const site: Site = new Site(THREE, {
    vms: (host) => ({
      bootId: 'first',
      check: () => null,
      open: (vm, spec, done) => {
        const guests = site.agents.guests(host);
        guests.afterStart(() => bootGuest(guests, guestSpecOf(vm, spec, 1), done));
      },
      lastImageEpoch: () => 0,
      fence: () => assert.fail('no host is fenced'),
    }),
  });
  define(site, 'a', SPEC);
  assert.ok(start(site, 'a').ok);
  site.waits(1);
  return site;
}

function define(site: Site, at: string, spec: VmSpec | null): void {
  const options = { autostart: spec !== null };
  assert.ok(
    site.answer((done) => send(site.node(at), { type: 'define', vm: VM, spec, ...options }, done))
      .ok,
  );
}

function start(site: Site, host: string): Outcome<unknown> {
  return site.answer((done) => send(site.node(host), { type: 'start', vm: VM, host }, done));
}

function release(site: Site): void {
  assert.ok(site.answer((done) => send(site.node('a'), { type: 'release', vm: VM }, done)).ok);
}

function ownerOf(site: Site): string | undefined {
  return site.node('b').ownership.get(VM)?.owner;
}

function killProcesses(site: Site): void {
  for (const process of site.agents.processesOf(VM)) process.kill();
}

/** `dwcp vm adopt --qmp` on a, of the VM's newest process. */
function beginAdoption(site: Site, done: Completion<unknown>): void {
  const qemu = site.agents.processesOf(VM).at(-1);
  assert.ok(qemu instanceof SimQemu);
  const open = (opened: Completion<Guest>): void => {
    recordQemu(qemu, 'own');
    opened(succeeded(simQemuGuest(site.agents.guests(site.host('a')), qemu)));
  };
  site.node('a').adoption.adopt({ name: VM, open, adoptsProcess: true }, done);
}

function runEvents(site: Site, count: number): void {
  let eventsSeen = 0;
  site.exactlyUntil(() => {
    eventsSeen += 1;
    return eventsSeen > count;
  });
}

function assertNoHostStarts(site: Site): void {
  for (const host of ['a', 'b']) assert.match(errorTextOf(start(site, host)), STILL_RUNS);
  assert.equal(site.copies(), 'a');
}

describe('a defined VM that was released', () => {
  it('starts on no host while its process runs, also after its agent has restarted', () => {
    const site = siteWithVm();
    release(site);
    assertNoHostStarts(site);
    site.boots('a');
    assertNoHostStarts(site);
    assert.equal(site.giveUp('a', true), 'ERR_DWCP_GUEST_STATE');
    assert.equal(refusal(site.claim('b')), 'ERR_DWCP_NOT_OWNER');
    const { knowledge } = site.node('b').vms;
    assert.ok(
      isStopping(VM, knowledge) && !isStopUnfinished(VM, knowledge),
      'it does not fail over',
    );
  });

  it('is named as released by a stop and by a second release, which leave it running', () => {
    const site = siteWithVm();
    release(site);
    const refusals = [
      site.answer((done) => send(site.node('b'), { type: 'stop', vm: VM, force: true }, done)),
      site.answer((done) => send(site.node('a'), { type: 'release', vm: VM }, done)),
    ];
    for (const refused of refusals)
      assert.match(errorTextOf(refused), /"db" was released.* process \d+ on "a".*vm adopt db/);
    assertNoHostStarts(site);
  });

  it('does not start while its host is unreachable', () => {
    const site = siteWithVm();
    release(site);
    site.host('a').crash();
    site.settles();
    assert.match(errorTextOf(start(site, 'b')), /may still run on "a"/);
  });

  it('does not start if its host has lost the note of the release', () => {
    const site = siteWithVm();
    release(site);
    site.host('a').crash();
    site.host('a').restart();
    site.answer((done) => site.host('a').disk.remove(`off/${VM}`, done));
    site.answer((done) => site.host('a').disk.syncDir(done));
    site.boots('a');
    assert.match(errorTextOf(start(site, 'b')), /may still run on "a"/);
  });

  it('does not start if its agent is killed during the release', () => {
    for (let events = 1, isAnswered = false; !isAnswered; events += EVENTS_BETWEEN_KILLS) {
      const site = siteWithVm();
      send(site.node('a'), { type: 'release', vm: VM }, () => {
        isAnswered = true;
      });
      runEvents(site, events);
      site.boots('a');
      for (const host of ['b', 'a']) assert.ok(!start(site, host).ok, `after ${events} events`);
      assert.equal(site.copies(), 'a', `after ${events} events`);
    }
  });

  it('does not start if its host had not heard of the definition', () => {
    const site = siteWithVm();
    define(site, 'a', null);
    site.host('a').crash();
    site.settles();
    define(site, 'b', SPEC);
    for (const host of ['b', 'c']) site.host(host).crash();
    site.agents.restart(site.host('a'));
    site.until(() => site.runs('a'), 'a runs');
    release(site);
    site.boots('b', 'c');
    assertNoHostStarts(site);
  });

  for (const host of ['a', 'b']) {
    it(`starts on ${host} as soon as its process has exited`, () => {
      const site = siteWithVm();
      release(site);
      killProcesses(site);
      assert.ok(start(site, host).ok);
      site.waits(3);
      assert.deepEqual([site.copies(), ownerOf(site)], [host, host]);
    });
  }

  it('has a free name and stays off once its process has exited, even unseen by the agent', () => {
    const site = siteWithVm();
    release(site);
    site.powerOff('a');
    site.boots('a');
    site.waits(3);
    assert.deepEqual([site.copies(), ownerOf(site)], ['', undefined]);
  });

  it('has a free name once it is undefined, and keeps running', () => {
    const site = siteWithVm();
    release(site);
    define(site, 'b', null);
    site.waits(2);
    assert.deepEqual([site.copies(), ownerOf(site)], ['a', undefined]);
  });

  it('can fail over again once it is adopted', () => {
    const site = siteWithVm();
    release(site);
    assert.ok(site.answer((done) => beginAdoption(site, done)).ok);
    site.waits(3);
    assert.deepEqual([site.copies(), ownerOf(site)], ['a', 'a']);
    assert.equal(site.node('b').log.machine.wantedVmStates.runEndByVm.get(VM), undefined);
    release(site);
    assertNoHostStarts(site);
  });

  it('does not start if its agent is killed during the adoption', () => {
    for (let events = 1, isAnswered = false; !isAnswered; events += EVENTS_BETWEEN_KILLS) {
      const site = siteWithVm();
      release(site);
      beginAdoption(site, () => {
        isAnswered = true;
      });
      runEvents(site, events);
      site.host('a').crash();
      site.settles();
      assert.ok(!start(site, 'b').ok, `after ${events} events`);
    }
  });

  it('is not replaced by another process that is adopted under its name', () => {
    const site = siteWithVm();
    release(site);
    site.agents.guests(site.host('a')).start(guestSpecOf(VM, SPEC, 1));
    assert.match(errorTextOf(site.answer((done) => beginAdoption(site, done))), STILL_RUNS);
    assert.match(errorTextOf(start(site, 'b')), STILL_RUNS);
  });
});
