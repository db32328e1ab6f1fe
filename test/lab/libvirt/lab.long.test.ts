/** The lab of libvirt hosts does what the other tests rely on. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { imageOf, serialOutput } from '../../../bench/libvirt/stock/domains.ts';
import { withStockLab } from '../../../bench/libvirt/stock/lab.ts';
import { until } from '../../util/until.ts';

test('the lab injects its faults, and its guest notices a second copy and a bad disk', async () => {
  await withStockLab({ hosts: ['a', 'b'] }, async (lab) => {
    const [a, b] = [lab.host('a'), lab.host('b')];
    const plan = { name: 'vm1', disk: { on: 'local', workBytes: 16 * 4096 } } as const;
    await lab.launch('a', plan);
    await a.restartDaemon();
    await lab.killAgent('a');
    await lab.startAgent('a');
    assert.match(await lab.dwcp('a', 'status'), /\bb\b/);
    assert.equal(await a.virsh('domstate', 'vm1'), 'running');
    await lab.countsOn('a', 'vm1', 40);

    const ping = () => a.run('ping', '-c1', '-W0.3', b.address);
    await lab.cut('a', 'b');
    await assert.rejects(ping());
    await lab.heal('a', 'b');
    await ping();

    assert.deepEqual(lab.repeatedTicks('vm1'), []);
    await lab.launch('b', plan);
    await lab.countsOn('b', 'vm1');
    assert.notDeepEqual(lab.repeatedTicks('vm1'), []);
    writeFileSync(a.file(imageOf(plan)), Buffer.alloc(16 * 4096), { flag: 'r+' });
    await until(() => serialOutput(a, 'vm1').includes('BAD block'), 'the guest finds the damage');

    await lab.host('b').powerOff();
    await lab.host('b').powerOn();
    assert.equal(await b.virsh('domstate', 'vm1'), 'shut off');
    await lab.settled();
  });
});
