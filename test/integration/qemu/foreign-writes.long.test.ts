/** Verification when another process writes to the destination's RAM, or a page is a hole at one end. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { closeSync, openSync, readFileSync, writeSync } from 'node:fs';
import { test } from 'node:test';
import { mapRegion } from '../../../src/native.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { until } from '../../util/until.ts';
import {
  damage,
  damageSource,
  disturbed,
  FIRST_NOISE_PAGE,
  MIB,
  migration,
  ramFileOf,
} from './damage.ts';
import { countsOn, type Hosts, LOUD, PAGES, processesOf, start, withHosts } from './hosts.ts';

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
