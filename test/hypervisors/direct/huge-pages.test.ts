/** The RAM that dwcp provides has huge pages where the host allows it, and leaves no mount behind. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import {
  HUGE_PAGE_BYTES,
  hugeTmpfsProblem,
} from '../../../src/hypervisors/qemu/direct/huge-pages.ts';
import { qemuGuest } from '../../../src/hypervisors/qemu/driver/handle.ts';
import { sharedFiles } from '../../../src/hypervisors/vmm/memory.ts';
import type { Guest } from '../../../src/ports/hypervisor.ts';
import { toPromise } from '../../../src/util/promised.ts';
import { testQemu } from '../../disks/images.ts';

const MODULE = new URL('../../../src/hypervisors/qemu/direct/huge-pages.js', import.meta.url);
const skip = hugeTmpfsProblem() !== null && 'no tmpfs with huge pages';

async function start(t: TestContext, ...memory: readonly string[]): Promise<Guest> {
  const dataDir = mkdtempSync(join(tmpdir(), 'dwcp-huge-'));
  const args = ['-machine', 'q35', '-nodefaults', '-display', 'none', '-S', ...memory];
  const guest = await qemuGuest({ name: 'vm', args, qemu: testQemu() }).open({ dataDir });
  t.after(async () => {
    await toPromise<void>((done) => guest.kill(done));
    rmSync(dataDir, { recursive: true, force: true });
  });
  return guest;
}

test("a VM's RAM is eligible for transparent huge pages, on a tmpfs that has no mount point", {
  skip,
}, async (t) => {
  const guest = await start(t, '-m', '64M');
  const { pid } = guest.reference;
  assert.equal(guest.details?.hostPageBytes, HUGE_PAGE_BYTES);
  const smaps = readFileSync(`/proc/${pid}/smaps`, 'utf8');
  assert.equal(/dwcp-guest-ram.*?THPeligible: +(\d)/s.exec(smaps)?.[1], '1');
  const mounted = readFileSync('/proc/self/mountinfo', 'utf8').match(/ \d+:\d+ /g) ?? [];
  const devices = mounted.map((pair) =>
    pair
      .split(':')
      .map((part) => Number(part).toString(16).padStart(2, '0'))
      .join(':'),
  );
  assert.deepEqual(
    sharedFiles(pid).map(({ device }) => devices.includes(device)),
    [false],
  );
});

test('a VM whose RAM file has no huge pages reports a host page size of 4 KiB', async (t) => {
  const backend = `memory-backend-file,id=ram,size=64M,share=on,mem-path=${tmpdir()}`;
  const guest = await start(t, '-m', '64M', '-object', backend, '-machine', 'memory-backend=ram');
  assert.equal(guest.details?.hostPageBytes, 4096);
});

test('without permission to mount a tmpfs, the RAM file falls back to a memfd and the reason is reported', {
  skip,
}, () => {
  const program = `
    const { createRamFile, hugeTmpfsProblem } = await import('${MODULE}');
    const { readlinkSync } = await import('node:fs');
    const { fd } = createRamFile({ sizeBytes: ${HUGE_PAGE_BYTES}, hugePageBytes: 0 });
    console.log(readlinkSync('/proc/self/fd/' + fd), hugeTmpfsProblem());`;
  const node = [process.execPath, '--input-type=module', '-e', program];
  const output = execFileSync('setpriv', ['--bounding-set=-sys_admin', ...node], {
    encoding: 'utf8',
  });
  assert.match(output, /^\/memfd:dwcp-guest-ram .*fsopen.*not permitted/);
});
