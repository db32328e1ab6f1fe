/** The guard alone on the kernel's iSCSI initiator. The emulated machine itself is the host. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { HOUR_MS, setUp, WOULD_RESET } from '../../guard/fixture.ts';
import { startQemu } from '../../guard/vms.ts';
import { ip, SWITCH } from '../../util/hosts/switch.ts';

const ON_HOST = ['nsenter', '--net=/proc/1/ns/net'];

test('writes to iSCSI are held back until a renewal, and those of a lost VM cost a reset', async (t) => {
  assert.ok(process.env['LAB_ISCSI_TOOLS'], 'this changes the network of its machine: use the lab');
  ip([`link add cable master ${SWITCH.name} up type veth peer storage netns 1`]);
  ip(['address add 10.77.0.1/24 dev storage', 'link set storage up'], ON_HOST);
  const { guard, directory, watch, due } = await setUp(t, { prefix: ON_HOST, timeoutMs: 10_000 });
  const lun = join(directory, 'lun');
  writeFileSync(lun, Buffer.alloc(2 ** 20));
  execFileSync('sh', ['test/lab/nfs/iscsi.sh', lun, SWITCH.address], { stdio: 'inherit' });
  const drive = 'id=disk,if=virtio,format=raw,cache=none,aio=native,file=/dev/sda';
  const { vm, io } = await startQemu(t, `-drive ${drive}`);
  const landed = () => readFileSync(lun)[0];
  const writeInOutage = async (byte: number, logged: RegExp): Promise<void> => {
    ip(['link set cable down']);
    await io(`aio_write -q -P ${byte} 0 4k`);
    await watch(due(vm, 1_000));
    await guard.logs(logged);
    ip(['link set cable up']);
  };

  await io('aio_write -q -P 1 0 4k');
  await watch(due(vm, 0));
  await guard.logs(/is frozen, and its writes are flushed/);
  assert.equal(landed(), 1);
  await watch(due(vm, HOUR_MS));

  await writeInOutage(2, /holding back .* to \/dev\/sda, by blocking 10.77.0.254 port 3260/);
  await delay(30_000);
  assert.equal(landed(), 1);
  await watch(due(vm, HOUR_MS));
  await io('aio_flush');
  assert.equal(landed(), 2);
  assert.doesNotMatch(guard.log, WOULD_RESET);

  await writeInOutage(3, /holding back.*holding back/s);
  await watch();
  await guard.logs(WOULD_RESET);
  assert.equal(landed(), 2);
  // The killed QEMU can exit only once its write has ended.
  await guard.stop('SIGKILL');
  ip(['xfrm policy flush'], ON_HOST);
});
