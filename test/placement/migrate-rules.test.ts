/** Migrations that an operator requests, against the rules of their VMs, on whole simulated agents. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { send } from '../../sim/operations/operator/commands.ts';
import type { MigrateOptions } from '../../src/api.ts';
import { NO_RULES, type Plan, type VmRules, type VmTie } from '../../src/ports/placement.ts';
import { refusal } from '../sim/agent-group.ts';
import { Site, THREE } from '../sim/fleet/site.ts';

const REFUSED = 'ERR_DWCP_PLACEMENT';

/** Only a and c are in the region de. Every VM has the same rules. */
function siteWith(hostByVm: Readonly<Record<string, string>>, rules: Partial<VmRules>): Site {
  const site = new Site(THREE, { labels: ({ name }) => ({ region: name === 'b' ? 'us' : 'de' }) });
  for (const [vm, host] of Object.entries(hostByVm)) {
    const spec = { kind: 'memory', vm, pageCount: 64, epoch: 1 } as const;
    assert.ok(site.answer((done) => site.agents.launch(site.host(host), spec, done)).ok);
    const node = site.node(host);
    assert.ok(
      site.answer((done) =>
        send(node, { type: 'setRules', vm, rules: { ...NO_RULES, ...rules } }, done),
      ).ok,
    );
  }
  site.waits(1);
  return site;
}

function tie(type: VmTie['type']): Partial<VmRules> {
  return { ties: [{ type, group: 'pair', zone: 'host', count: 1 }] };
}

function migrate(site: Site, vm: string, options: MigrateOptions): string {
  const node = site.node(site.node('a').ownership.get(vm)?.owner ?? '');
  const outcome = site.answer((done) =>
    send(node, { type: 'migrate', vm, options: { ignoreRules: false, ...options } }, done),
  );
  site.waits(1);
  return refusal(outcome);
}

test('a migration and its dry run obey a required label, unless the rules are ignored', () => {
  const site = siteWith({ db: 'a' }, { requires: { region: ['de'] }, isPinned: true });
  const dryRun = { id: 'm1', guestName: 'db', options: { to: 'b' }, linkBytesPerSec: 0 };
  const checked = site.asks('a', (done) => ({ type: 'dryRun', step: 'begin', ...dryRun, done }));
  assert.match(checked.ok ? '' : checked.error.message, /needs region de, and that host has us$/);
  assert.equal(migrate(site, 'db', { to: 'b' }), REFUSED);
  assert.equal(migrate(site, 'db', { to: 'c' }), 'done');
  assert.equal(migrate(site, 'db', { to: 'b', ignoreRules: true }), 'done');
});

test('a VM that must stay apart avoids both hosts of a migrating one', () => {
  const site = siteWith({ db: 'a', web: 'b' }, tie('apart'));
  send(
    site.node('b'),
    { type: 'migrate', vm: 'web', options: { ignoreRules: false, to: 'c', hold: true } },
    () => {},
  );
  site.waits(2);
  assert.deepEqual(
    ['b', 'c'].map((to) => migrate(site, 'db', { to })),
    [REFUSED, REFUSED],
  );
});

test('an affinity group is split only on request, and a plan still moves it as a whole', () => {
  const site = siteWith({ db: 'a', web: 'a' }, tie('together'));
  assert.equal(migrate(site, 'db', { to: 'b' }), REFUSED);
  assert.equal(migrate(site, 'db', { to: 'b', ignoreRules: true }), 'done');
  assert.equal(migrate(site, 'web', { to: 'b' }), 'done');
  const node = site.node('b');
  const { view } = node;
  const plan = site.answer((done) =>
    send(node, { type: 'proposePlan', goal: { type: 'evacuate', subject: 'b' } }, done),
  );
  assert.ok(
    plan.ok &&
      site.answer((done) => send(node, { type: 'runPlan', planId: (plan.value as Plan).id }, done))
        .ok,
  );
  site.until(() => view.guests.size === 0, 'the evacuation');
});
