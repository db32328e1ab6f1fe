import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { test } from 'node:test';
import { kill } from '../../hypervisors/kill.ts';
import {
  COUNTER,
  countsOn,
  type DataPathName,
  GUEST,
  type Hosts,
  MACHINE,
  type Mode,
  PAGES,
  start,
  startByHand,
  states,
  WAYS,
  withHosts,
} from './hosts.ts';

for (const { dataPath, mode } of WAYS) {
  test(`a QEMU VM migrates there (${dataPath}) and back in ${mode} mode, every page is verified, and its counter never skips`, () =>
    withHosts((hosts) => assertRoundTripMigration(hosts, dataPath, mode), mode));
}

async function assertRoundTripMigration(
  hosts: Hosts,
  dataPath: DataPathName,
  mode: Mode,
): Promise<void> {
  const { a, b, watch } = hosts;
  await start(hosts, GUEST, dataPath);
  for (const [from, to, name, by] of [
    [a, b, 'b', dataPath],
    // The return trip uses the direct path, because dwcp started the QEMU on b.
    [b, a, 'a', 'direct'],
  ] as const) {
    let encodedPages = 0;
    const receipt = await from.migrate('vm', { to: name }, (progress) => {
      encodedPages = progress.compressedPages + progress.deltaPages;
    });
    assert.equal(encodedPages > 0, mode === 'internet', `${encodedPages} pages were encoded`);
    assert.deepEqual([receipt.comparedPages, receipt.differentPages], [PAGES, 0]);
    assert.equal(receipt.verified, true);
    assert.equal(receipt.memory, by, receipt.memoryReason ?? '');
    assert.deepEqual([await states(from), await states(to)], [[], ['running']]);
    await countsOn(watch, 30);
  }
}

test('a VM with an undeclared local disk or with RAM that cannot be verified is refused, and keeps running', () =>
  withHosts(async ({ cluster, a, b, watch }) => {
    const disk = join(cluster.local, 'disk.raw');
    execFileSync('truncate', ['-s', '1M', cluster.host('a').file('disk.raw')]);
    const drive = ['-drive', `if=none,id=d0,format=raw,file=${disk}`];
    const device = ['-device', 'virtio-blk-pci,drive=d0'];
    // A single private backend is found by its size, which the video memory has too.
    const ram = ['-object', 'memory-backend-ram,id=mem0,size=64M'];
    const video = ['-device', 'VGA,romfile=,vgamem_mb=64'];
    await a.startGuest('qemu', 'vm', {
      args: [...MACHINE, ...ram, ...video, ...COUNTER, ...drive, ...device],
    });
    await watch.ready();
    const migrate = (verify: 'after' | 'off') =>
      a.migrate('vm', { to: 'b', verify, allowPostcopy: true }, () => {});
    await assert.rejects(migrate('after'), { code: 'ERR_DWCP_UNSUPPORTED' });
    await assert.rejects(migrate('off'), { code: 'ERR_DWCP_LOCAL_DISK' });
    await countsOn(watch, 10);
    assert.deepEqual([await states(a), await states(b)], [['running'], []]);
  }));

test('an agent adopts a running QEMU by its socket, and after kill -9 of that agent it still runs', () =>
  withHosts(async ({ cluster, a, watch }) => {
    const { process, qmpPath } = await startByHand(cluster, GUEST);
    await a.startGuest('qemu', 'vm', { qmpPath });
    await watch.ready();
    await cluster.crash('a');
    await countsOn(watch, 10);
    await cluster.restart('a');
    const [guest] = await a.guests();
    assert.deepEqual([guest?.pid, guest?.state], [process.pid, 'running']);
    await kill(process);
  }));
