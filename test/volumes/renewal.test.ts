/** The periodic look at the volumes of a running VM. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import type { ShelfDependencies } from '../../src/actors/consensus/shelf.ts';
import { hostBoundStateOf } from '../../src/actors/vms/host-bound-state.ts';
import { VolumeRegistry } from '../../src/actors/volumes/registry.ts';
import { realVolumeHost } from '../../src/hypervisors/vmm/volumes/host.ts';
import type { Guest } from '../../src/ports/hypervisor.ts';
import type { VolumeInspector } from '../../src/ports/volumes.ts';
import { OwnershipMachine } from '../../src/protocols/ownership/machine.ts';
import { unsafeFailoverError } from '../../src/protocols/vms/protection/replicas.ts';
import { systemRandom } from '../../src/system/random.ts';
import { type Completion, succeeded } from '../../src/util/errors.ts';
import { until } from '../util/until.ts';

function runVm(t: TestContext, isShared: boolean) {
  const root = fs.mkdtempSync(join(tmpdir(), 'dwcp-renewal-'));
  t.after(() => fs.rmSync(root, { recursive: true, force: true }));
  const file = join(root, 'disk');
  fs.writeFileSync(file, 'data');
  const real = realVolumeHost();
  const counts = { minutes: 0, readings: 0, finds: 0, records: 0 };
  const replication: { flaw: string | null } = { flaw: null };
  const nowUs = (): number => {
    counts.readings += 1;
    return counts.minutes * 60e6;
  };
  const host: VolumeInspector = {
    ...real,
    clock: { ...real.clock, nowUs },
    findReplicationFlaw: (_, done) => queueMicrotask(() => done(succeeded(replication.flaw))),
    find: (path, done) => {
      counts.finds += 1;
      real.find(path, done);
    },
  };
  const { documents, format } = new OwnershipMachine();
  const machine = {
    documents,
    format,
    histories: { get: () => ({ lastOwner: 'a', revision: 1 }) },
    eraVoting: { era: { engine: 'raft' } },
  };
  const propose = (
    [put]: [{ key: string; text: string }],
    _: number,
    done: Completion<unknown>,
  ): void => {
    counts.records += 1;
    documents.overwrite(put.key, put.text);
    done(succeeded({ ok: true }));
  };
  const dependencies = {
    self: 'a',
    applied: { machine },
    ownership: { propose },
    random: systemRandom(),
  };
  const registry = new VolumeRegistry(dependencies as unknown as ShelfDependencies, host, () =>
    assert.fail(),
  );
  const guest = { reference: { name: 'vm', kind: 'qemu' } } as Guest;
  const images = [{ drive: 'vda', file, format: 'raw', backingFiles: [], isShared }];
  /** Lets a minute pass, and returns the work of the look that is then due. */
  const inspect = async (): Promise<{ finds: number; records: number }> => {
    Object.assign(counts, { minutes: counts.minutes + 1, finds: 0, records: 0 });
    registry.refreshRecordIfDue(guest, images);
    const { readings } = counts;
    await until(() => counts.readings > readings, 'the next look is scheduled');
    return { finds: counts.finds, records: counts.records };
  };
  return { look: inspect, probe: join(root, '.disk.dwcp'), file, registry, replication };
}

test('a replica that becomes unsafe under a running VM ends its protection and its failover, until it is safe again', async (t) => {
  const { look, file, registry, replication } = runVm(t, true);
  const spec = { kind: 'qemu', args: [], sharedDisks: [file], localDisks: [] } as const;
  const machine = new OwnershipMachine();
  const refusalsAfter = async (flaw: string | null): Promise<readonly unknown[]> => {
    replication.flaw = flaw;
    await look();
    const facts = { self: 'a', machine, volumes: registry, lastImageEpoch: () => 0 };
    return [
      hostBoundStateOf('vm', { spec, images: null }, facts)?.unsafeReplica?.flaw,
      unsafeFailoverError('vm', registry.trustedRecordOf('vm'))?.code,
    ];
  };
  assert.deepEqual(await refusalsAfter(null), [undefined, undefined]);
  assert.deepEqual(await refusalsAfter('lags'), ['lags', 'ERR_DWCP_LOCAL_DISK']);
  assert.deepEqual(await refusalsAfter(null), [undefined, undefined]);
});

for (const isShared of [true, false]) {
  test(`the identity of an unchanged ${isShared ? 'shared' : 'local'} disk image is not read again at the next poll`, async (t) => {
    const { look: inspect } = runVm(t, isShared);
    assert.equal((await inspect()).records, 1);
    assert.deepEqual(await inspect(), { finds: 0, records: 0 });
  });
}

const DAMAGE: Readonly<Record<string, (probe: string) => void>> = {
  deleted: (probe) => fs.rmSync(probe),
  'without its token': (probe) => fs.writeFileSync(probe, String(fs.statSync(probe).ino)),
  'replaced by its copy': (probe) => {
    fs.copyFileSync(probe, `${probe}.copy`);
    fs.renameSync(`${probe}.copy`, probe);
  },
};

for (const [how, damage] of Object.entries(DAMAGE)) {
  test(`an image's identity marker file that is ${how} is renewed at the next poll`, async (t) => {
    const { look: inspect, probe } = runVm(t, true);
    await inspect();
    damage(probe);
    assert.equal((await inspect()).records, 1);
    assert.deepEqual(await inspect(), { finds: 0, records: 0 });
  });
}
