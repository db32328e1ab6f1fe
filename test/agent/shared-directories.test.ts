/** The setting `storage.shared`, and what it means for plain QEMU. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { validateVmSpec } from '../../src/actors/definitions/definition.ts';
import { withSharedDirectories } from '../../src/agent/guest-options.ts';
import { qemuGuest } from '../../src/hypervisors/qemu/driver/handle.ts';
import { SETTINGS } from '../../src/protocols/settings/table.ts';

const drives = (...files: string[]): string[] =>
  files.flatMap((file) => ['-drive', `file=${file}`]);

test('the setting takes full paths below the root, however they are spaced', () => {
  const { schema } = SETTINGS['storage.shared'];
  assert.equal(schema.parse(' /srv/my vms/, /dev/san,/dev/san'), '/srv/my vms,/dev/san');
  for (const text of ['/', 'srv', '/srv/../etc', '/srv//vms', '/srv,vms', '/srv/\0'])
    assert.equal(schema.safeParse(text).success, false, text);
});

test('a definition needs no declaration of a disk in a shared directory, and one as local wins', () => {
  const spec = {
    kind: 'qemu',
    args: drives('/nfs/a', '/nfs/b'),
    sharedDisks: [],
    localDisks: ['/nfs/b'],
  };
  assert.deepEqual(validateVmSpec(spec, ['/nfs']), { ...spec, sharedDisks: ['/nfs/a'] });
  assert.throws(
    () => validateVmSpec({ ...spec, args: drives('/nfs2/a') }, ['/nfs']),
    /not declared/,
  );
});

test('an adopted QEMU shares its images in a shared directory, and no others', async () => {
  const options = { args: drives('/nfs/a', '/images/b', '/san/c'), sharedDisks: ['/san/c'] };
  const make = (json: string) => qemuGuest({ name: 'vm1', ...JSON.parse(json) });
  const handle = await withSharedDirectories(make, JSON.stringify(options), ['/nfs']);
  assert.deepEqual((await handle.describeQemu?.())?.sharedDisks, ['/san/c', '/nfs/a']);
});
