import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BARE_LAUNCH } from '../../sim/hypervisor/source/launch.ts';
import { buildMigrationParameters } from '../../src/actors/migration/parameters.ts';
import { encodeParameters } from '../../src/actors/migration/wire.ts';
import { decodeParameters } from '../../src/actors/migration/wire-decode.ts';
import { parseLaunch } from '../../src/actors/migration/wire-launch.ts';
import { requireArgumentLimits } from '../../src/hypervisors/qemu/launch-arguments.ts';
import { DEFAULT_SETTINGS } from '../../src/protocols/settings/table.ts';

function parametersWithLaunchLength(length: number): ReturnType<typeof buildMigrationParameters> {
  const launch = {
    ...BARE_LAUNCH,
    folder: 'x'.repeat(length - JSON.stringify(BARE_LAUNCH).length + BARE_LAUNCH.folder.length),
  };
  const vm = {
    kind: 'qemu',
    name: 'db',
    memoryBytes: 4096,
    pageBytes: 4096,
    machine: {},
    launch,
  } as const;
  const name = { migrationId: 'm1', transferId: 1, epoch: 1 };
  return buildMigrationParameters(name, vm, { to: 'b' }, DEFAULT_SETTINGS);
}

test("the source enforces the same size limit on a VM's launch data as the destination", () => {
  const [most, more] = [parametersWithLaunchLength(65_536), parametersWithLaunchLength(65_537)];
  assert.ok(most.ok && !more.ok);
  const request = encodeParameters(most.value);
  assert.equal(request.launchJson?.length, 65_536);
  assert.deepEqual(decodeParameters('m1', request).launch, most.value.launch);
  assert.equal(more.error.code, 'ERR_DWCP_LIMIT');
  assert.match(more.error.message, /"db" takes 65 KiB.* at most 64 KiB/);
  assert.match(more.error.hint ?? '', /command line/);
});

test("the source enforces the same limits on QEMU's command line as the destination", () => {
  const commandArgs = (count: number): string[] => Array(count).fill('-S');
  const long = (length: number): string[] => ['-append', 'x'.repeat(length)];
  for (const args of [commandArgs(512), long(4096)])
    assert.doesNotThrow(() =>
      parseLaunch('qemu', { ...BARE_LAUNCH, args: requireArgumentLimits(args) }),
    );
  const code = 'ERR_DWCP_LIMIT';
  assert.throws(() => requireArgumentLimits(commandArgs(513)), {
    code,
    message: /513 arguments.* 512$/,
  });
  assert.throws(() => requireArgumentLimits(long(4097)), {
    code,
    message: /after -append.* 4096$/,
  });
});
