import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { kill } from '../../src/hypervisors/process/control.ts';
import { readGuestCpu } from '../../src/hypervisors/qemu/cpu/guest-cpu.ts';
import { hostCpuFeatures } from '../../src/hypervisors/qemu/cpu/host-cpu.ts';
import {
  cpuMaskingArguments,
  refuseDifferentCpuFeatures,
  refuseMissingCpuFeatures,
} from '../../src/hypervisors/qemu/cpu/same-cpu.ts';
import { launchQemu, openQmp } from '../../src/hypervisors/vmm/launch.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import { runQmpSequence } from '../../src/hypervisors/vmm/run-qmp-sequence.ts';
import { type GuestCpu, guestCpuSchema } from '../../src/ports/qemu/cpu.ts';
import type { QmpSequence } from '../../src/protocols/vmm/qmp-sequence.ts';
import { applySettings, readMigrationSettings } from '../../src/protocols/vmm/settings.ts';
import { toPromise } from '../../src/util/promised.ts';
import { testQemu } from '../disks/images.ts';

const directory = mkdtempSync(join(tmpdir(), 'dwcp-cpu-'));
after(() => rmSync(directory, { recursive: true, force: true }));

const MACHINE = ['-accel', 'tcg,tb-size=16', '-m', '16M', '-nodefaults', '-display', 'none', '-S'];
const INCOMPATIBLE = 'ERR_DWCP_INCOMPATIBLE';

async function withQemu<T>(args: readonly string[], work: (qmp: Qmp) => Promise<T>): Promise<T> {
  const { process, qmpPath } = await launchQemu(testQemu(), [...MACHINE, ...args], directory);
  const qmp = await openQmp({ path: qmpPath, onEvent: () => {}, onClose: () => {} });
  try {
    return await work(qmp);
  } finally {
    qmp.close();
    await toPromise<void>((done) => kill(process, done));
  }
}

async function cpuOf(...args: string[]): Promise<GuestCpu> {
  return (await withQemu(args, readGuestCpu)) ?? assert.fail('no CPU');
}

test("a VM's CPU has the requested features that the host supports, and no feature that the host lacks", async () => {
  const cpu = await cpuOf('-cpu', 'qemu64,+popcnt,-cx16,+avx512f');
  const has = ['popcnt', 'cx16', 'avx512f'].map((name) => cpu.features.includes(name));
  assert.deepEqual(has, [true, false, false]);
  assert.deepEqual(guestCpuSchema.parse(JSON.parse(JSON.stringify(cpu))), cpu);
  const { tcg = [] } = await hostCpuFeatures(testQemu());
  assert.deepEqual(
    cpu.features.filter((name) => !tcg.includes(name)),
    [],
  );
});

test("a destination CPU with more features is masked to match the source's, even if -cpu requests them", async () => {
  const wanted = await cpuOf(
    '-cpu',
    'qemu64,-cx16,family=6',
    '-global',
    'qemu64-x86_64-cpu.model-id=Fast, old',
  );
  for (const args of [[], ['-cpu', 'qemu64,+popcnt,ssse3=on']]) {
    const found = await cpuOf(...args);
    refuseMissingCpuFeatures('vm', wanted, found);
    assert.throws(() => refuseDifferentCpuFeatures('vm', wanted, found), {
      code: INCOMPATIBLE,
      message: /cx16/,
    });
    assert.throws(() => refuseMissingCpuFeatures('vm', found, wanted), {
      code: INCOMPATIBLE,
      message: /cx16/,
    });
    assert.deepEqual(await cpuOf(...args, ...cpuMaskingArguments(args, wanted, found)), wanted);
  }
  assert.deepEqual(cpuMaskingArguments([], wanted, wanted), []);
});

test("a destination with fewer physical address bits is refused, and one with more is limited to the source's", () => {
  const cpu = { model: 'host', type: 'host-x86_64-cpu', features: [], identity: {} };
  const [narrow, wide] = [
    { ...cpu, hostAddressBits: 39 },
    { ...cpu, hostAddressBits: 46 },
  ];
  assert.throws(() => refuseMissingCpuFeatures('vm', wide, narrow), {
    code: INCOMPATIBLE,
    message: /46.*39/,
  });
  assert.deepEqual(cpuMaskingArguments(['-cpu', 'host'], narrow, wide), [
    '-cpu',
    'host,host-phys-bits-limit=39',
  ]);
});

test("the host's CPU features are reported as unknown if QEMU is missing or fails to start", async () => {
  assert.deepEqual(
    await hostCpuFeatures({ binary: join(directory, 'none'), args: [], env: {} }),
    {},
  );
  assert.deepEqual(await hostCpuFeatures({ ...testQemu(), args: ['-no-such'] }), {});
});

test('a setting that this QEMU refuses does not keep the others from being restored', () =>
  withQemu([], async (qmp) => {
    const run = <T>(sequence: QmpSequence<T>) =>
      toPromise<T>((done) => runQmpSequence(qmp, sequence, done));
    const found = await run(readMigrationSettings());
    await run(applySettings({ capabilities: { 'x-ignore-shared': true }, parameters: {} }));
    // Preemption needs post-copy, which is off.
    const capabilities = { ...found.capabilities, xbzrle: true, 'postcopy-preempt': true };
    const parameters = { 'multifd-compression': 'no-such', 'downtime-limit': 77 };
    await run(applySettings({ capabilities, parameters }));
    assert.deepEqual(await run(readMigrationSettings()), {
      capabilities: { ...found.capabilities, xbzrle: true },
      parameters: { ...found.parameters, 'downtime-limit': 77 },
    });
  }));
