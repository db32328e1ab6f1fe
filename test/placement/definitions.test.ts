import assert from 'node:assert/strict';
import { test } from 'node:test';
import fc from 'fast-check';
import { acceptSpec, checkImages, factsOf } from '../../src/actors/placement/vms/definition.ts';
import {
  type DefinitionHosts,
  DefinitionStore,
  readDefinition,
  writeDefinition,
} from '../../src/actors/placement/vms/definitions.ts';
import type { Storage } from '../../src/ports/storage.ts';
import type { VmSpec } from '../../src/ports/vms.ts';
import { succeeded } from '../../src/util/errors.ts';

function qemu(line: string, sharedDisks: readonly string[] = []): VmSpec {
  return { kind: 'qemu', args: line.split(' '), sharedDisks, localDisks: [] };
}

function disk(): Storage {
  const records = new Map<string, Uint8Array>();
  return {
    put: (key, value, done) => done(succeeded(void records.set(key, value))),
    remove: (key, done) => done(succeeded(void records.delete(key))),
    list: (_, done) => done(succeeded([...records].map(([key, value]) => ({ key, value })))),
  };
}

test('a writable disk must be declared, in whichever notation', () => {
  for (const line of [
    '/d',
    '-hda /d',
    '-drive file=/d,if=virtio',
    '-drive driver=raw,file.filename=/d',
    '-blockdev file,node-name=n,filename=/d',
    '-blockdev {"driver":"raw","file":{"driver":"file","filename":"/d"}}',
  ]) {
    assert.throws(() => acceptSpec(qemu(line)), { code: 'ERR_DWCP_LOCAL_DISK' }, line);
    acceptSpec(qemu(line, ['/d']));
  }
  acceptSpec(
    qemu('-cdrom /c -drive file=/d,readonly=on -blockdev {"filename":"/e","read-only":true}'),
  );
});

test('a definition says nothing that belongs to one process or one folder', () => {
  for (const line of ['-daemonize', '-netdev tap,script=/up', '-hda disk.raw']) {
    assert.throws(() => acceptSpec(qemu(line, ['disk.raw'])), { code: 'ERR_DWCP_USAGE' }, line);
  }
});

test('what a VM needs of its host is read from its arguments', () => {
  const { memoryBytes, cpus, machine } = factsOf('v', qemu('-M q35 -machine usb=on -m 2G -smp 4'));
  assert.deepEqual([memoryBytes, cpus, machine], [2 ** 31, 4, { machine: 'q35' }]);
});

test('local disks are opened on their host alone, and not after a later owner', () => {
  const definition = { spec: qemu('-hda /d'), images: { host: 'a', epoch: 3 } };
  checkImages('v', definition, 'a', 3);
  assert.throws(() => checkImages('v', definition, 'b', 3), /are on "a"/);
  assert.throws(() => checkImages('v', definition, 'a', 4), /out of date/);
});

test('every majority reads the last definition, and no minority reads or writes', async () => {
  const voters = ['a', 'b', 'c'];
  const steps = fc.array(fc.tuple(fc.subarray([...voters, 'd']), fc.boolean()), { minLength: 12 });
  const property = fc.asyncProperty(steps, async (all) => {
    const disks = new Map([...voters, 'd'].map((host) => [host, disk()]));
    let expected: VmSpec | undefined;
    for (const [at, [up, writes]] of all.entries()) {
      // Every host has restarted since the step before.
      const store = (host: string): DefinitionStore => {
        assert.ok(up.includes(host));
        return new DefinitionStore(disks.get(host) ?? disk());
      };
      const hosts: DefinitionHosts = {
        all: () => [...disks.keys()],
        voters: () => voters,
        read: async (host, vm) => (await store(host).entries()).get(vm) ?? null,
        write: (host, entry) => store(host).keep(entry),
      };
      const spec = qemu(`-m ${at}`);
      const said = { vm: 'Web 1', author: String(99 - at), definition: { spec, images: null } };
      const done = writes
        ? writeDefinition(hosts, said).then(() => null)
        : readDefinition(hosts, said.vm);
      if (up.filter((host) => host !== 'd').length < 2)
        await assert.rejects(done, { code: 'ERR_DWCP_NO_QUORUM' });
      else if (writes) expected = await done.then(() => spec);
      else assert.deepEqual((await done)?.spec, expected);
    }
  });
  await fc.assert(property, { seed: 18, numRuns: 50 });
});
