/** Launch data and endpoints that real agents sent each other, and so have in their records, with QEMU and with libvirt. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { parseLaunch } from '../../src/actors/migration/wire-launch.ts';
import { pickDiskDescription } from '../../src/hypervisors/vmm/disk-parameters.ts';
import type { MigratedKind } from '../../src/ports/hypervisor.ts';
import { endpointSchema } from '../../src/ports/vmm/endpoint.ts';
import { EMPTY_LAUNCH, type Launch } from '../../src/ports/vmm/launch-data.ts';
import { filterRecord } from '../../src/protocols/vmm/settings.ts';

interface SavedMigration {
  readonly kind: MigratedKind;
  readonly launch: Launch;
  readonly endpoint: object;
}

const SAVED: Readonly<Record<string, SavedMigration>> = JSON.parse(
  readFileSync(new URL('../../../test/compat/saved/migrations.json', import.meta.url), 'utf8'),
);
/** A destination needs none of these to check the VM. A plain QEMU must still list its `namedFiles`. */
const OPTIONAL_PARTS = [
  ...Object.keys(EMPTY_LAUNCH).filter((part) => part !== 'namedFiles'),
  ...['bitmaps', 'watched', 'pidFile', 'snapshots', 'portData'],
];
/** These are dropped if they are malformed. */
const LENIENT_PARTS = ['memoryBlocks'];
/** Only releases before 0.4.0 read these. */
const UNREAD_PARTS = ['taps', 'expectations', 'namesByKeptDisks', 'awaitsStart'];
const REFUSAL = { code: 'ERR_DWCP_PROTOCOL' };

for (const [name, { kind, launch: sent, endpoint }] of Object.entries(SAVED)) {
  const launch = filterRecord<unknown>(sent, (part) => !UNREAD_PARTS.includes(part));
  const disks = sent.disks.copied.map(pickDiskDescription);
  const parse = (changes: object): Launch => parseLaunch(kind, { ...sent, ...changes }, disks);

  test(`${name}: nothing is lost, and a later release's key is ignored`, () => {
    const sentOn = JSON.parse(JSON.stringify(parse({ later: 1 })));
    assert.deepEqual(sentOn, { ...EMPTY_LAUNCH, ...launch });
    assert.deepEqual(endpointSchema.parse({ ...endpoint, later: 1 }), endpoint);
  });

  test(`${name}: a missing or malformed part is refused, so that no check is skipped`, () => {
    const optional = [...OPTIONAL_PARTS, ...(kind === 'libvirt' ? ['namedFiles'] : [])];
    for (const part of Object.keys(launch)) {
      if (!LENIENT_PARTS.includes(part)) assert.throws(() => parse({ [part]: 7 }), REFUSAL, part);
      if (!optional.includes(part))
        assert.throws(() => parse({ [part]: undefined }), REFUSAL, part);
    }
    assert.throws(() => parse({ [kind === 'qemu' ? 'args' : 'uuid']: '../x' }), REFUSAL);
  });

  test(`${name}: a malformed part of the endpoint counts as absent`, () => {
    for (const part of Object.keys(endpoint)) {
      const parsed = endpointSchema.parse({ ...endpoint, [part]: -7 });
      assert.deepEqual(parsed, { ...endpoint, [part]: undefined });
    }
  });
}
