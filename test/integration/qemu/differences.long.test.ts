/** A write that no round has seen must be detected on every data path and on disks. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { until } from '../../util/until.ts';
import { damage, damageSource, disturbed, FIRST_NOISE_PAGE, MIB, migration } from './damage.ts';
import { countsOn, FAULTY_WAYS, type Hosts, LOUD, PAGES, start, withHosts } from './hosts.ts';

const DISK_BYTES = MIB / 4;

for (const { dataPath, mode } of FAULTY_WAYS) {
  test(`verification finds a lost write, and the default repairs it or pauses the VM (${dataPath}, ${mode})`, () =>
    withHosts(async (hosts) => {
      await start(hosts, LOUD, dataPath);
      await assert.rejects(disturbed(hosts, migration(hosts, { verify: 'strict' }), damageSource), {
        code: 'ERR_DWCP_VERIFY_FAILED',
        message: `memory verification of "vm" failed: 1 of ${PAGES} pages differ, first ${FIRST_NOISE_PAGE}`,
      });
      await countsOn(hosts.watch, 10);

      // With post-copy allowed, dwcp forwards QEMU's stream unchanged.
      const allowPostcopy = dataPath === 'stream' && mode === 'datacenter';
      const receipt = await disturbed(
        hosts,
        migration(hosts, { verify: 'after', allowPostcopy }),
        damageSource,
      );
      const { memory, verified, differentPages, comparison } = receipt;
      // Only on the direct path can the page be sent again.
      const found = dataPath === 'direct' ? [true, 0] : [false, 1];
      assert.deepEqual(
        [memory, verified, differentPages, comparison],
        [dataPath, ...found, 'keyed'],
      );
      if (dataPath === 'direct') return;
      const status = (await hosts.a.migrations()).find(({ phase }) => phase === 'completed');
      assert.equal(status?.error?.code, 'ERR_DWCP_ARRIVED_DIFFERENT');
      await resolveDifference(hosts);
    }, mode));
}

async function resolveDifference({ a, b, watch }: Hosts): Promise<void> {
  const problems = async () => [
    ...(await a.status()).health.problems,
    ...(await b.status()).health.problems,
  ];
  await until(async () => (await problems()).length === 4, 'both hosts show both problems');
  await until(async () => (await b.guests())[0]?.state === 'paused', 'the VM is paused');
  assert.equal((await a.guests())[0]?.state, 'fenced');
  await b.call('resumeDifferentVm', { vm: 'vm' });
  await a.call('discardKeptCopy', { vm: 'vm' });
  await until(async () => (await problems()).length === 0, 'the cluster is healthy');
  assert.deepEqual(await a.guests(), []);
  await countsOn(watch, 10);
}

test('dwcp migrate exits 1 if a copied disk fails verification, and --json still prints the receipt', () =>
  withHosts(async (hosts) => {
    const image = join(hosts.cluster.directory, 'disk.raw');
    writeFileSync(image, randomBytes(DISK_BYTES));
    await start(hosts, [...LOUD, '-drive', `id=vda,if=virtio,format=raw,file=${image}`]);
    const args = [
      'bin/dwcp.js',
      'migrate',
      'vm',
      '--to',
      'b',
      '--disks',
      'copy',
      '--max-downtime',
      '5000',
      '--json',
    ];
    const config = ['--config', join(hosts.cluster.directory, 'a.yaml')];
    const env = { ...process.env, DWCP_NO_SETUP: '1' };
    const command = () => promisify(execFile)(process.execPath, [...args, ...config], { env });
    const { code, stdout } = await disturbed(hosts, command, () => damage(image, 3)).then(
      () => assert.fail('exit status 0'),
      (failure: { code: number; stdout: string }) => failure,
    );
    const { receipt, error } = JSON.parse(stdout.trim().split('\n').at(-1) ?? '');
    assert.deepEqual([code, error.code], [1, 'ERR_DWCP_ARRIVED_DIFFERENT']);
    assert.match(error.message, /"vm" arrived different on b.*disk vda/);
    assert.deepEqual(
      [receipt.verified, receipt.differentPages, receipt.disks[0].verified],
      [false, 1, false],
    );
  }));
