/** The search of /proc, against real processes. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { LocalWriters, type LocalWritersDependencies } from '../../src/actors/vms/writers/local.ts';
import {
  WriterFinder,
  type WriterFinderDependencies,
} from '../../src/actors/vms/writers/search.ts';
import { realProcessInspector } from '../../src/hypervisors/vmm/volumes/processes.ts';
import type { StoredSpec } from '../../src/ports/vms.ts';
import type {
  HostProcess,
  ProcessInspector,
  ResolvedPath,
  Writer,
} from '../../src/ports/writers.ts';
import { isStorageDaemon } from '../../src/protocols/vms/writers/processes.ts';
import { systemClock } from '../../src/system/clock.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { call, runStepsWithoutClock } from '../../src/util/steps.ts';

test('the search finds the processes that write to a volume under any name, and none that read it', async (t) => {
  const root = fs.mkdtempSync(join(tmpdir(), 'dwcp-writers-'));
  t.after(() => fs.rmSync(root, { recursive: true }));
  const [disk, otherName] = [join(root, 'disk'), join(root, 'other name')];
  fs.writeFileSync(disk, '');
  fs.linkSync(disk, otherName);
  const hold = async (program: string, flags: string): Promise<number> => {
    fs.symlinkSync('/bin/sh', join(root, program));
    const fd = fs.openSync(otherName, flags);
    const child = spawn(join(root, program), ['-c', 'read _'], { stdio: ['pipe', 'ignore', fd] });
    t.after(() => child.kill());
    await once(child, 'spawn');
    return child.pid ?? assert.fail();
  };
  await hold('reader', 'r');
  await hold('tgtd', 'r+');
  await hold('appender', 'a');
  const qemu = await hold('qemu-system-x86_64', 'r+');
  const inspector = realProcessInspector();
  const { localId } = await toPromise<ResolvedPath>((done) => inspector.resolve(disk, done));
  const writers = async (...skipped: number[]) =>
    (await toPromise<readonly HostProcess[]>((done) => inspector.list(skipped, done)))
      .filter((each) => each.files?.some((file) => file.localId === localId))
      .filter((each) => !isStorageDaemon(each))
      .map(({ program, qemuArgs }) => `${program} ${qemuArgs}`)
      .sort();
  assert.deepEqual(await writers(), ['appender null', 'qemu-system-x86 -c,read _']);
  assert.deepEqual(await writers(qemu), ['appender null']);
});

test('a QEMU on storage that hangs may write to any volume there, but to no other', async () => {
  const resolve: ProcessInspector['resolve'] = (path, done) => {
    if (!path.startsWith('/hung/')) done(succeeded({ realPath: path, localId: path }));
  };
  const knowledge = { disksOf: () => [] };
  const dependencies = { clock: systemClock(), processes: { resolve }, knowledge };
  const local = new LocalWriters(dependencies as unknown as LocalWritersDependencies);
  const qemu = { pid: 7, startTicks: 1, program: 'kvm', qemuArgs: [], isContained: false };
  const processes = [
    { ...qemu, files: [{ realPath: '/hung/a' }], vm: undefined, domain: undefined },
  ];
  const writersOf = (location: string): Promise<readonly Writer[]> => {
    const volume = { location, servers: [], isShared: true, isShareable: false };
    return toPromise((done) =>
      runStepsWithoutClock(local.writersOf([volume], processes, []), done),
    );
  };
  assert.deepEqual(await writersOf('/san/b'), []);
  assert.equal((await writersOf('/hung/link'))[0]?.isUncertain, true);
});

test('storage that answers late once refuses no adoption, and storage that stays silent does', async () => {
  const volumes = [{ location: 'rbd:pool/db', servers: [], isShared: true, isShareable: false }];
  const suspect = { pid: 7, startTicks: 1, program: 'kvm', volumes, isUncertain: true };
  const silence = failed(new DwcpError('ERR_DWCP_TIMEOUT', 'no answer'));
  /** The peer repeats its last answer. */
  const adopt = (...answers: Outcome<readonly Writer[]>[]): Promise<void> => {
    const nothing = () => call((done) => done(succeeded([])));
    const local = { processes: nothing, writersOf: nothing };
    const askPeer: WriterFinderDependencies['call'] = (_peer, _request, done) =>
      done((answers.length > 1 ? answers.shift() : answers[0]) ?? assert.fail());
    const hosts = { list: () => [{ host: 'b' }] };
    const log = { get: () => null, list: () => [], histories: new Map(), hosts };
    const knowledge = {
      self: 'a',
      log: () => log,
      disksOf: () => volumes,
      isMigrating: () => false,
      group: () => ({ consensus: { engine: 'raft' } }),
    };
    const dependencies = { local, knowledge, call: askPeer, reports: new Map() };
    const finder = new WriterFinder(dependencies as unknown as WriterFinderDependencies);
    const spec = { kind: 'libvirt' } as StoredSpec & { kind: 'libvirt' };
    return toPromise((done) => runStepsWithoutClock(finder.beforeDomainAdoption('db', spec), done));
  };
  await adopt(succeeded([suspect]), succeeded([]));
  await assert.rejects(adopt(succeeded([suspect])), /whose storage does not answer there/);
  await assert.rejects(adopt(succeeded([suspect]), silence), /whose storage does not answer there/);
});
