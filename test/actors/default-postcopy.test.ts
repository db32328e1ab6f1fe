/** Migrations from a host that allows post-copy by default. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BARE_LAUNCH } from '../../sim/hypervisor/source/launch.ts';
import {
  buildMigrationParameters,
  describeForMigration,
  type OptionsWithDefaults,
} from '../../src/actors/migration/parameters.ts';
import type { DiskDescription, Guest, VmmGuest } from '../../src/ports/hypervisor.ts';
import type { QemuLaunch } from '../../src/ports/qemu/launch-data.ts';
import type { StorageHandover } from '../../src/ports/storage-handover.ts';
import { DEFAULT_SETTINGS } from '../../src/protocols/settings/table.ts';
import { DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { runStepsWithoutClock } from '../../src/util/steps.ts';

const SETTINGS = { ...DEFAULT_SETTINGS, 'migrations.allowPostcopy': true };
const HOST = { view: { settings: () => SETTINGS } };
const COPIED_DISK = { name: 'vda', format: 'raw', sizeBytes: PAGE_BYTES, usedBytes: 0 };

/** Like a QEMU with shared RAM, it takes the direct path unless post-copy is allowed. */
function guestWith(disks: readonly DiskDescription[], cache: 'none' | 'unsafe'): Guest {
  const memory = { memoryBytes: PAGE_BYTES, pageBytes: PAGE_BYTES };
  const description = {
    kind: 'qemu',
    name: 'db',
    ...memory,
    machine: {},
    launch: BARE_LAUNCH,
  } as const;
  const describe: VmmGuest['describe'] = ({ mayPostcopy }, done) =>
    done(
      succeeded({
        ...description,
        disks,
        launch: { ...BARE_LAUNCH, memory: mayPostcopy ? 'stream' : 'direct' },
      }),
    );
  const check: StorageHandover['check'] = ({ allowPostcopy }, done) =>
    done(
      allowPostcopy && cache === 'unsafe'
        ? failed(new DwcpError('ERR_DWCP_UNSUPPORTED', 'cache=unsafe'))
        : succeeded(undefined),
    );
  return { description, vmm: { describe }, handover: { check } } as unknown as Guest;
}

/** The data path and whether post-copy is allowed, or else why the migration is refused. */
function planOf(guest: Guest, options: OptionsWithDefaults = { to: 'b' }): string {
  let plan = 'no answer';
  runStepsWithoutClock(describeForMigration(guest, options, HOST), (described) => {
    assert.ok(described.ok);
    const name = { migrationId: 'm1', transferId: 1, epoch: 1 };
    const built = buildMigrationParameters(name, described.value, options, SETTINGS);
    if (!built.ok) plan = built.error.message;
    else {
      const { launch, allowPostcopy } = built.value;
      guest.handover?.check(built.value, (checked) => {
        const accepted = `${(launch as QemuLaunch).memory}${allowPostcopy ? ', post-copy' : ''}`;
        plan = checked.ok ? accepted : checked.error.message;
      });
    }
  });
  return plan;
}

test("the host's default allows post-copy for a VM whose disks do not rule it out", () => {
  assert.equal(planOf(guestWith([], 'none')), 'stream, post-copy');
  assert.equal(planOf(guestWith([], 'none'), { to: 'b', allowPostcopy: false }), 'direct');
});

test("a VM with a copied disk or with cache=unsafe migrates as if the host's default were off", () => {
  assert.equal(planOf(guestWith([COPIED_DISK], 'none')), 'direct');
  assert.equal(planOf(guestWith([], 'unsafe')), 'direct');
});

test("a plan's choice replaces the default, and fails no VM that cannot use post-copy", () => {
  assert.equal(planOf(guestWith([], 'none'), { to: 'b', postcopyDefault: false }), 'direct');
  const options = { to: 'b', postcopyDefault: true };
  assert.equal(planOf(guestWith([], 'none'), options), 'stream, post-copy');
  assert.equal(planOf(guestWith([COPIED_DISK], 'none'), options), 'direct');
});

test('an operator who asks for post-copy of such a VM is refused', () => {
  const options = { to: 'b', allowPostcopy: true };
  assert.match(planOf(guestWith([COPIED_DISK], 'none'), options), /disks are copied/);
  assert.match(planOf(guestWith([], 'unsafe'), options), /cache=unsafe/);
});
