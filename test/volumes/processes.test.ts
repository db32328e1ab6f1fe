/** The search of /proc, against real processes. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { LocalWriters, type LocalWritersDependencies } from '../../src/actors/vms/writers/local.ts';
import { realProcessInspector } from '../../src/hypervisors/vmm/volumes/processes.ts';
import type {
  HostProcess,
  ProcessInspector,
  ResolvedPath,
  Writer,
} from '../../src/ports/writers.ts';
import { isStorageDaemon } from '../../src/protocols/vms/writers/processes.ts';
import { succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { runStepsWithoutClock } from '../../src/util/steps.ts';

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

test('a QEMU is known by its binary under any name, also after an upgrade has replaced that', async (t) => {
  const root = fs.mkdtempSync(join(tmpdir(), 'dwcp-writers-'));
  t.after(() => fs.rmSync(root, { recursive: true }));
  const binary = join(root, 'kvm');
  fs.copyFileSync('/bin/sh', binary);
  // The link gives the process its name, which is that of a storage daemon.
  fs.symlinkSync(binary, join(root, 'smbd'));
  const child = spawn(join(root, 'smbd'), ['-c', 'read _']);
  t.after(() => child.kill());
  await once(child, 'spawn');
  fs.rmSync(binary);
  const all = await toPromise<readonly HostProcess[]>((done) =>
    realProcessInspector().list([], done),
  );
  const found = all.find(({ pid }) => pid === child.pid) ?? assert.fail();
  assert.deepEqual([found.program, found.qemuArgs], ['smbd', ['-c', 'read _']]);
  assert.equal(isStorageDaemon(found), false);
});

test('a QEMU on storage that stays silent may write to any volume there, but to no other', async () => {
  const timers: { atUs: number; fire: () => void }[] = [];
  const setTimer = (atUs: number, fire: () => void) => {
    const timer = { atUs, fire };
    timers.push(timer);
    return { cancel: () => Object.assign(timer, { fire: () => {} }) };
  };
  const delaysUs: Record<string, number> = { '/san/b': 0, '/late/b': 2_500_000 };
  const resolve: ProcessInspector['resolve'] = (path, done) =>
    void setTimer(delaysUs[path] ?? Infinity, () =>
      done(succeeded({ realPath: path, localId: path })),
    );
  const knowledge = { disksOf: () => [] };
  const dependencies = { clock: { nowUs: () => 0, setTimer }, processes: { resolve }, knowledge };
  const local = new LocalWriters(dependencies as unknown as LocalWritersDependencies);
  const qemu = { pid: 7, startTicks: 1, program: 'kvm', qemuArgs: [], isContained: false };
  const processes = [
    { ...qemu, files: [{ realPath: '/hung/a' }], vm: undefined, domain: undefined },
  ];
  const writersOf = (location: string): Promise<readonly Writer[]> => {
    const volume = { location, servers: [], isShared: true, isShareable: false };
    return toPromise((done) => {
      runStepsWithoutClock(local.writersOf(local.lookUp([volume]), processes, [], 3_000_000), done);
      while (timers.length > 0)
        timers
          .sort((a, b) => a.atUs - b.atUs)
          .shift()
          ?.fire();
    });
  };
  assert.deepEqual(await writersOf('/san/b'), []);
  assert.deepEqual(await writersOf('/late/b'), []);
  assert.equal((await writersOf('/hung/link'))[0]?.isUncertain, true);
});
