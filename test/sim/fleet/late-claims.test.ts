/** A claim times out without a quorum, takes effect when the quorum is back, and is repeated. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ClaimTerms } from '../../../src/api.ts';
import { claimAndStartVms, idleVmsOf } from '../../../src/protocols/recovery/claim-host.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { refusal } from '../agent-group.ts';
import { Site, VM } from './site.ts';

/** With `owner` off, the quorum needs the disk of `claimant`, which stalls for the whole claim. */
function claimLate(site: Site, owner: string, claimant: string, terms: ClaimTerms = {}): Site {
  site.powerOff(owner);
  site.settles();
  site.host(claimant).disk.stall(1);
  assert.equal(refusal(site.claim(claimant, terms)), 'ERR_DWCP_NO_QUORUM');
  site.host(claimant).disk.stall(-1);
  site.until(() => site.node(claimant).ownership.get(VM)?.owner === claimant, 'the late commit');
  site.waits(2);
  return site;
}

function claimedLateByB(): Site {
  const site = new Site();
  site.start('a');
  return claimLate(site, 'a', 'b');
}

test('a repeated claim gets the receipt that the first one missed, once', () => {
  const site = claimedLateByB();
  assert.equal(refusal(site.claim('b', { from: 'c' })), 'ERR_DWCP_GUEST_STATE');
  assert.deepEqual(site.claim('b'), succeeded({ guest: VM, epoch: 2, resumed: false }));
  assert.equal(refusal(site.claim('b')), 'ERR_DWCP_GUEST_STATE');
  assert.equal(site.start('b'), 'done');
});

test('a repeated claim is refused once the VM has been started again', () => {
  const site = claimedLateByB();
  assert.equal(site.start('b'), 'done');
  assert.equal(refusal(site.claim('b')), 'ERR_DWCP_GUEST_STATE');
});

test('a repeated claim says whether the first one resumed the frozen copy', () => {
  for (const discardCopy of [false, true]) {
    const site = new Site();
    site.start('a');
    site.migrate('a', 'b');
    site.exactlyUntil(() => site.node('b').ownership.get(VM)?.owner === 'b');
    claimLate(site, 'b', 'a', { discardCopy });
    assert.equal(site.copies(), discardCopy ? '' : 'a');
    const receipt = { guest: VM, epoch: 3, resumed: !discardCopy };
    assert.deepEqual(site.claim('a', { discardCopy }), succeeded(receipt));
  }
});

test('a repeated claim of a whole host starts the VM, if it names the same dead host', () => {
  const site = claimedLateByB();
  const claimHost = (from: string): readonly string[] => {
    const results: string[] = [];
    const steps = claimAndStartVms('b', [], ({ vm }) => results.push(vm), [VM]);
    for (let step = steps.next(); !step.done; ) {
      const isClaim = step.value.type === 'claim';
      step = steps.next(isClaim ? site.claim('b', { from }) : succeeded({ host: site.start('b') }));
    }
    return results;
  };
  assert.deepEqual([claimHost('c'), site.copies()], [[], '']);
  assert.deepEqual([claimHost('a'), site.copies()], [[VM], 'b']);
});

test('a claim of a whole host also tries the VMs of this host that have no process or a frozen one', () => {
  const owners = ['running', 'frozen', 'off'].map((vm) => ({ vm, owner: 'b' }));
  const guests = [
    { name: 'running', state: 'running' },
    { name: 'frozen', state: 'outcomeUnknown' },
  ];
  const status = { node: 'b', owners: [...owners, { vm: 'other', owner: 'c' }], guests };
  assert.deepEqual(idleVmsOf(status), ['frozen', 'off']);
});
