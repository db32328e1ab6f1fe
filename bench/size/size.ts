/** Shows that cost follows the data: large and sparse RAM and disks, and many VMs. Needs root. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { fetchDemoQemu } from '../../src/lab/linux-guest.ts';
import { DwcpError } from '../../src/util/errors.ts';
import type { Bench, BenchResult } from '../document.ts';
import { benchDocument } from '../harness.ts';
import { resolveSettings } from '../settings.ts';
import { measureDisk, measureFullRam, measureSparseRam } from './large-vms.ts';
import { measureDomains } from './many-domains.ts';
import { measureManyVms } from './many-vms.ts';
import { GIB, MIB, type SizeLab } from './sparse-vm.ts';

const FULL = {
  sparseRam: { sizeBytes: 256 * GIB, usedBytes: 2 * GIB },
  fullRamBytes: 8 * GIB,
  disk: { sizeBytes: 16 * 1024 * GIB, usedBytes: 512 * MIB },
  smallDiskBytes: 10 * GIB,
  domains: [500, 5_000],
  vms: [10, 100],
  idleMs: 12_000,
};
const QUICK: typeof FULL = {
  sparseRam: { sizeBytes: 640 * MIB, usedBytes: 40 * MIB },
  fullRamBytes: 160 * MIB,
  disk: { sizeBytes: 1024 * GIB, usedBytes: 8 * MIB },
  smallDiskBytes: GIB,
  domains: [20],
  vms: [2],
  idleMs: 300,
};

type Case = (lab: SizeLab, sizes: typeof FULL) => Promise<readonly BenchResult[]>;

const CASES: ReadonlyMap<string, Case> = new Map<string, Case>([
  ['sparse-ram', (lab, sizes) => measureSparseRam(lab, sizes.sparseRam)],
  ['full-ram', (lab, sizes) => measureFullRam(lab, sizes.fullRamBytes)],
  ['disk', (lab, sizes) => measureDisk(lab, sizes.disk, sizes.smallDiskBytes)],
  ['domains', (lab, sizes) => inTurn(sizes.domains, (count) => measureDomains(lab, count))],
  ['vms', (lab, sizes) => inTurn(sizes.vms, (count) => measureManyVms(lab, count, sizes.idleMs))],
]);

export const sizeBench: Bench = {
  name: 'size',
  describe: 'VMs with 256 GiB of RAM or 16 TiB of disk, 100 VMs on a host, and 5,000 domains',
  takesSettings: true,
  async run({ quick, settings, onProgress }) {
    const plan = resolveSettings(
      { cases: [...CASES.keys()].join(), runs: quick ? '1' : '3' },
      settings,
    );
    const cases = plan.cases.split(',').map(caseOf);
    const runs = Number(plan.runs);
    if (!Number.isInteger(runs) || runs < 1) {
      throw new DwcpError(
        'ERR_DWCP_USAGE',
        `runs must be a whole number from 1, not "${plan.runs}"`,
        { hint: 'Example: --set runs=1' },
      );
    }
    const qemu = await fetchDemoQemu();
    const directory = mkdtempSync(join(tmpdir(), 'dwcp-size-'));
    const lab = { qemu, directory, runs, onProgress };
    const results = await withCleanUp(
      () => rmSync(directory, { recursive: true, force: true }),
      () => inTurn(cases, (measure) => measure(lab, quick ? QUICK : FULL)),
    );
    return benchDocument('size', results);
  },
};

function caseOf(name: string): Case {
  const found = CASES.get(name);
  if (found !== undefined) return found;
  throw new DwcpError('ERR_DWCP_USAGE', `this benchmark has no case "${name}"`, {
    hint: `It has: ${[...CASES.keys()].join(', ')}.`,
  });
}

async function inTurn<T>(
  items: readonly T[],
  measure: (item: T) => Promise<BenchResult | readonly BenchResult[]>,
): Promise<BenchResult[]> {
  const results: BenchResult[] = [];
  for (const item of items) results.push(...[await measure(item)].flat());
  return results;
}
