/**
 * Writes that bypass QEMU and preserve their page's CRC must be detected on every data path and on
 * disks. Each write happens after its page was sent and before the bandwidth limit is lifted, so no
 * round sees it.
 */

import assert from 'node:assert/strict';
import { execFile, execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { closeSync, openSync, readFileSync, writeFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import type { MigrateOptions } from '../../../src/api.ts';
import { sharedFiles } from '../../../src/hypervisors/vmm/memory.ts';
import { mapRegion } from '../../../src/native.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { fc } from '../../util/fast-check.ts';
import { changeInFile, hiddenChanges } from '../../util/same-crc.ts';
import { until } from '../../util/until.ts';
import {
  countsOn,
  FAULTY_WAYS,
  type Hosts,
  LOUD,
  PAGES,
  processesOf,
  start,
  withHosts,
} from './hosts.ts';

const MIB = 2 ** 20;
/** The random filler data ("noise") begins here. The guest never touches it. */
const FIRST_NOISE_PAGE = (16 * MIB) / PAGE_BYTES;
const DISK_BYTES = MIB / 4;
/**
 * More than a disk, the guest's own memory and the chunks in flight together. Sending the rest of
 * the noise takes half a minute.
 */
const EARLY_BYTES = 2 * MIB;
const SLOW_BYTES_PER_SEC = 500_000;

function damage(path: string, page: number): void {
  const fd = openSync(path, 'r+');
  for (const change of fc.sample(hiddenChanges, 1)) changeInFile(fd, page, change);
  closeSync(fd);
}

function ramFileOf(pid: number | undefined): string {
  return sharedFiles(pid ?? 0)[0]?.path ?? assert.fail('no RAM file');
}

async function damageSource({ a }: Hosts): Promise<void> {
  damage(ramFileOf((await a.guests())[0]?.pid), FIRST_NOISE_PAGE);
}

/**
 * Runs `meanwhile` once a disk and the first pages of the noise have been sent, but most of the
 * noise has not.
 */
async function disturbed<T>(
  hosts: Hosts,
  migrate: () => Promise<T>,
  meanwhile: (hosts: Hosts) => Promise<void> | void,
): Promise<T> {
  const { a } = hosts;
  await a.setMaxBandwidth('b', SLOW_BYTES_PER_SEC);
  const ending = migrate();
  ending.catch(() => {});
  await until(async () => {
    const running = (await a.migrations()).find(({ phase }) => phase === 'precopy');
    return (running?.wireBytes ?? 0) >= EARLY_BYTES;
  }, 'the first pages arrive');
  await meanwhile(hosts);
  await a.setMaxBandwidth('b', 0);
  return ending;
}

function migration({ a }: Hosts, options: Partial<MigrateOptions>) {
  return () => a.migrate('vm', { to: 'b', maxDowntimeMs: 5_000, ...options }, () => {});
}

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

async function damageDestination({ cluster }: Hosts): Promise<void> {
  const path = ramFileOf(processesOf(cluster, 1)[0]);
  const isWritten = () =>
    readFileSync(path).readBigUInt64LE((FIRST_NOISE_PAGE + 1) * PAGE_BYTES) !== 0n;
  await until(isWritten, 'the page lands');
  damage(path, FIRST_NOISE_PAGE);
}

for (const dataPath of ['direct', 'stream'] as const) {
  test(`a write by another process to the RAM at the destination never reaches the VM (${dataPath})`, () =>
    withHosts(async (hosts) => {
      await start(hosts, LOUD, dataPath);
      const migrate = (verify: 'strict' | 'after') =>
        disturbed(hosts, migration(hosts, { verify }), damageDestination);
      await assert.rejects(migrate('strict'), { code: 'ERR_DWCP_VERIFY_FAILED' });
      await until(() => processesOf(hosts.cluster, 1).length === 0, 'the destination is gone');
      if (dataPath === 'direct') assert.equal((await migrate('after')).verified, true);
      else await assert.rejects(migrate('after'), { code: 'ERR_DWCP_VERIFY_FAILED' });
      await countsOn(hosts.watch, 10);
    }));
}

test("strict verification finds data at the destination where the source's RAM has a hole", () =>
  withHosts(async (hosts) => {
    await start(hosts, LOUD);
    const page = (48 * MIB) / PAGE_BYTES;
    const fillHole = async () => {
      const source = ramFileOf((await hosts.a.guests())[0]?.pid);
      const fd = openSync(source, 'r+');
      const region = mapRegion({ fd, sizeBytes: PAGE_BYTES, offsetBytes: page * PAGE_BYTES });
      closeSync(fd);
      assert.ok(region.isEmpty);
      region.close();
      const target = openSync(ramFileOf(processesOf(hosts.cluster, 1)[0]), 'r+');
      writeSync(target, Uint8Array.of(1), 0, 1, page * PAGE_BYTES);
      closeSync(target);
    };
    await assert.rejects(disturbed(hosts, migration(hosts, { verify: 'strict' }), fillHole), {
      message: `memory verification of "vm" failed: 1 of ${PAGES} pages differ, first ${page}`,
    });
  }));

for (const hasBalloon of [true, false]) {
  test(`in verification, a page discarded at the source ${hasBalloon ? 'is excused by a balloon' : 'differs without a balloon'}`, () =>
    withHosts(async (hosts) => {
      await start(
        hosts,
        [...LOUD, ...(hasBalloon ? ['-device', 'virtio-balloon-pci'] : [])],
        'stream',
      );
      const receipt = await disturbed(hosts, migration(hosts, { verify: 'after' }), async () => {
        const range = [
          '--offset',
          `${(FIRST_NOISE_PAGE + 1) * PAGE_BYTES}`,
          '--length',
          `${PAGE_BYTES}`,
        ];
        execFileSync('fallocate', [
          '--punch-hole',
          ...range,
          ramFileOf((await hosts.a.guests())[0]?.pid),
        ]);
        await damageSource(hosts);
      });
      assert.equal(receipt.differentPages, hasBalloon ? 1 : 2);
    }));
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
