/** The frozen copy that a source keeps after a difference never runs again, so it holds nothing up. */

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { bootGuest } from '../../../sim/agents/boot-guest.ts';
import { send } from '../../../sim/operations/operator/commands.ts';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import { guestSpecOf } from '../../../sim/operations/site/catalog.ts';
import type { VmSpec } from '../../../src/ports/vms.ts';
import type { Outcome } from '../../../src/util/errors.ts';
import { Site, THREE, VM } from './site.ts';

const SPEC: VmSpec = { kind: 'qemu', args: ['-m', '1M'], sharedDisks: [], localDisks: [] };

/** The VM is paused on b, and a keeps its copy. */
function siteAfterDifference(): Site {
  const site: Site = new Site(THREE, {
    beforeScan: ({ host, isExecuting, memory }) => {
      if (host === 'a' && !isExecuting)
        memory.writePage(
          0,
          memory.page(0).map((byte) => byte ^ 1),
        );
    },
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
  assert.equal(site.start('a'), 'done');
  site.migrate('a', 'b');
  site.until(() => site.node('a').view.isKeptCopy(VM), 'a keeps its copy');
  site.waits(1);
  return site;
}

function start(site: Site, options: { readonly host?: string }): Outcome<unknown> {
  return site.answer((done) => send(site.node('c'), { type: 'start', vm: VM, ...options }, done));
}

it('a VM that arrived different starts again, except on the host that keeps its copy', () => {
  const site = siteAfterDifference();
  site.stop('b');
  assert.ok(
    site.answer((done) => send(site.node('c'), { type: 'define', vm: VM, spec: SPEC }, done)).ok,
  );
  assert.match(errorTextOf(start(site, { host: 'a' })), /vm resolve db --discard-copy/);
  assert.equal(errorTextOf(start(site, {})), '');
  assert.match(site.copies(), /^\(a\) [bc]$/);
});
