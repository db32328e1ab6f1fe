/** `node.vms.protect` on simulated hosts. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { healthOf } from '../../../src/agent/health.ts';
import type { DwcpNode } from '../../../src/index.ts';
import { until } from '../../util/until.ts';
import { runToEnd } from './agents.ts';

const SPEC = { kind: 'memory', memoryBytes: 2 ** 24, dirtyBytesPerSec: 0 } as const;

async function isInBackup(node: DwcpNode): Promise<boolean> {
  return (await node.recovery.backup()).text.includes('wantsProtection');
}

test('protection outlasts a start, a migration and a new definition, and is in a backup', () =>
  runToEnd(
    async (node) => {
      await node.vms.define('web', SPEC);
      await node.vms.protect('web');
      await node.vms.start('web', { host: node.id });
      await node.migrate('web', { to: 'host-1' }).done;
      await node.vms.define('web', SPEC, { autostart: true });
      assert.ok(await isInBackup(node));
      await node.vms.unprotect('web');
      assert.ok(!(await isInBackup(node)));
    },
    { hosts: 3 },
  ));

test('an unknown VM, one without a definition and a cluster of two are refused', async () => {
  await runToEnd(
    async (node) => {
      await assert.rejects(node.vms.protect('none'), { code: 'ERR_DWCP_GUEST_UNKNOWN' });
      await assert.rejects(node.vms.protect('x'), /has no definition/);
    },
    { hosts: 3, guests: { 'host-0': ['x'] } },
  );
  await runToEnd(
    async (node) => {
      await node.vms.define('web', SPEC);
      await assert.rejects(node.vms.protect('web'), /fewer than three voters/);
    },
    { hosts: 2 },
  );
});

test('protection is not dropped silently by a change of the cluster, or of the definition', () =>
  runToEnd(
    async (node) => {
      await node.vms.define('web', SPEC);
      await node.vms.start('web', { host: node.id });
      assert.match(healthOf(node).warnings.join(), /no VM would fail over/);
      await node.vms.protect('web');
      assert.deepEqual(healthOf(node).warnings, []);
      await assert.rejects(node.changeGroup({ type: 'consensus', engine: 'pbft' }), /under PBFT/);
      await assert.rejects(node.changeGroup({ type: 'remove', host: 'host-2' }), /two voters/);

      const args = ['-m', '16', '-cdrom', '/root/a.iso'];
      await node.vms.define('web', { kind: 'qemu', args, sharedDisks: [], localDisks: [] });
      assert.deepEqual(healthOf(node).problems, []);
      const problems = (): string => healthOf(node).problems.join();
      await until(problems, 'it is a problem', { withinMs: 20_000, everyMs: 500 });
      assert.match(problems(), /"web" would not survive host-0.*disc \/root\/a.iso is local/);
      await node.vms.unprotect('web');
      await until(() => problems() === '', 'the problem is gone', { everyMs: 500 });
    },
    { hosts: 3 },
  ));

test('a setting protects new VMs, names those that it cannot, and leaves an unprotected one alone', () =>
  runToEnd(
    async (node) => {
      const wanted = (): boolean[] =>
        node.vms.survival(['old', 'new']).map((each) => each.isProtectionWanted);
      await node.vms.define('old', SPEC);
      await node.settings.set('failover.protect', true);
      for (const vm of ['old', 'new']) await node.vms.define(vm, SPEC);
      assert.deepEqual(wanted(), [false, true]);
      await node.vms.unprotect('new');
      await node.vms.define('new', SPEC, { autostart: true });
      assert.deepEqual(wanted(), [false, false]);
      const args = ['-m', '16', '-cdrom', '/root/a.iso'];
      await node.vms.define('disc', { kind: 'qemu', args, sharedDisks: [], localDisks: [] });
      assert.match(node.vms.survival(['disc'])[0]?.obstacle ?? '', /a.iso is local/);
      assert.match(healthOf(node).warnings.join(), /x cannot be protected: it has no definition/);
    },
    { hosts: 3, guests: { 'host-0': ['x'] } },
  ));
