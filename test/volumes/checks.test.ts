/** The checks before a start and an overwrite, on hosts whose paths lead to real files and made-up LUNs. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { after, test } from 'node:test';
import { noAnswerError } from '../../src/actors/calls.ts';
import type { ActorHost } from '../../src/actors/host/system.ts';
import type { FileRequest } from '../../src/actors/volumes/requests.ts';
import { type AskHosts, refuseTargetVolumesInUse } from '../../src/actors/volumes/target-users.ts';
import {
  answerVolumeRequest,
  HostVolumes,
  type VolumesDependencies,
} from '../../src/actors/volumes/volumes.ts';
import { listDomainFiles } from '../../src/hypervisors/libvirt/real/domain-files.ts';
import { realFileContents } from '../../src/hypervisors/libvirt/real/file-contents.ts';
import { realImageStore } from '../../src/hypervisors/vmm/disks/real-images.ts';
import { examineTargets } from '../../src/hypervisors/vmm/disks/target-evidence.ts';
import { realVolumeHost } from '../../src/hypervisors/vmm/volumes/host.ts';
import type { DomainSpec } from '../../src/ports/domains.ts';
import type { Guest, GuestDescription } from '../../src/ports/hypervisor.ts';
import type { ImageFingerprints } from '../../src/ports/vmm/disk-images.ts';
import type { UsedVolume, VolumeInspector } from '../../src/ports/volumes.ts';
import { protocolViolation } from '../../src/protocols/migration/errors.ts';
import { OwnershipMachine } from '../../src/protocols/ownership/machine.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../src/util/errors.ts';
import { completeFromPromise, toPromise } from '../../src/util/promised.ts';
import { call, runSteps, type Steps } from '../../src/util/steps.ts';
import { copiedDisk } from '../disks/images.ts';
import { until } from '../util/until.ts';

const root = fs.mkdtempSync(join(tmpdir(), 'dwcp-checks-'));
after(() => fs.rmSync(root, { recursive: true, force: true }));
const real = realVolumeHost();
const contents = realFileContents(undefined);
const run = <T>(steps: Steps<T>): Promise<T> =>
  toPromise((done) => runSteps(real.clock, steps, done));
const LUNS: Readonly<Record<string, string>> = {
  'a/dev/sdb': 'wwid:naa.1',
  'b/dev/sdc': 'wwid:naa.1',
  'c/dev/sdb': 'wwid:naa.1',
  'b/dev/sdc1': 'wwid:naa.1/part:2048',
  'b/dev/sdb': 'wwid:naa.2',
};
const HANG = new DwcpError('ERR_DWCP_STORAGE', 'no answer', { errno: 'ETIMEDOUT' });

function write(name: string, text: string): void {
  fs.mkdirSync(dirname(join(root, name)), { recursive: true });
  fs.writeFileSync(join(root, name), text);
}

/** Only `/shared` is the same on all hosts. */
function hostOf(name: string): VolumeInspector {
  const path = (file: string): string => join(root, file.startsWith('/shared') ? '' : name, file);
  return {
    clock: real.clock,
    machine: name,
    find: (file, done) => {
      const lun = LUNS[name + file];
      if (lun === undefined) return real.find(path(file), done);
      const identity = { isDevice: true, issued: [lun], inode: null, probe: null };
      done(succeeded({ identity, probes: null, localId: file, label: '' }));
    },
    writeProbeToken: (file, purpose, done) => real.writeProbeToken(path(file), purpose, done),
    // Not every temporary directory has O_DIRECT.
    sample: (file, _, done) => {
      const summary = fs.readFileSync(path(file), 'utf8');
      done(succeeded({ summary, digests: [], isBlank: false, isWhole: true }));
    },
    sampleBlocks: (file, offsets, done) => {
      if (!fs.existsSync(path(file))) return done(succeeded(null));
      const digests = [fs.readFileSync(path(file), 'utf8')];
      if (digests[0] === 'hangs') return done(failed(HANG));
      done(succeeded({ file, offsets, digests }));
    },
    contents: {
      ...contents,
      backingFilesOf: (file, done) => done(succeeded(file.endsWith('.qcow2') ? ['/latest'] : [])),
      fingerprint: (file, done) => contents.fingerprint(path(file), done),
      differs: (file, content, done) => contents.differs(path(file), content, done),
    },
    domainFiles: (done) =>
      completeFromPromise(() => listDomainFiles(path('/run/libvirt/libvirt-sock')), done),
  };
}

function xmlOf(vm: string, file: string, more = ''): string {
  const disk = `<disk type='file' device='disk'><source file='${file}'/>${more}</disk>`;
  return `<domain><name>${vm}</name><devices>${disk}</devices></domain>`;
}

function domain(file: string, sharedDisks: readonly string[], more = ''): DomainSpec {
  const xml = xmlOf('vm', file, more);
  return { kind: 'libvirt', uuid: 'u', xml, sharedDisks, host: 'a', epoch: 0, isSaved: false };
}

function askHosts(faults: Readonly<Record<string, DwcpError>> = {}): AskHosts {
  return function* (hosts: readonly string[], request: FileRequest) {
    const answers = new Map<string, Outcome<unknown>>();
    for (const host of hosts) {
      const fault = faults[host];
      if (fault) answers.set(host, failed(fault));
      else answers.set(host, succeeded(yield* answerVolumeRequest(hostOf(host), request)));
    }
    return answers;
  } as AskHosts;
}

/** A log in which VMs run on a, and whose documents every host sees at once. */
function startCluster() {
  const { documents, format } = new OwnershipMachine();
  const histories = new Map<string, object>();
  const running: { readonly vm: string; readonly owner: string; readonly by?: object }[] = [];
  const machine = {
    documents,
    format,
    histories: { get: (vm: string) => histories.get(vm) ?? null },
    eraVoting: { era: { engine: 'raft' } },
    list: () => running,
    get: (vm: string) => running.find((each) => each.vm === vm) ?? null,
  };
  const propose = (
    [put]: [{ key: string; text: string }],
    _: number,
    done: Completion<unknown>,
  ): void => {
    documents.overwrite(put.key, put.text);
    done(succeeded({ ok: true }));
  };
  const tell = (call: {
    peer: string;
    request: FileRequest;
    done: Completion<unknown>;
  }): string => {
    runSteps(real.clock, answerVolumeRequest(hostOf(call.peer), call.request), call.done);
    return 'accepted';
  };
  const warnings: string[] = [];
  const create = (self: string): HostVolumes => {
    const links = { isUp: () => true };
    const random = { bytes: () => [] };
    const dependencies = {
      self,
      applied: { machine },
      ownership: { propose },
      links,
      random,
      view: { links: new Map() },
      warn: (_: object, message: string) => warnings.push(message),
    };
    const actors = { spawn: () => ({ tell }) };
    return new HostVolumes(
      actors as unknown as ActorHost,
      hostOf(self),
      dependencies as unknown as VolumesDependencies,
    );
  };
  const hosts = new Map(['a', 'b', 'c'].map((host) => [host, create(host)]));
  const on = (host: string): HostVolumes => hosts.get(host) ?? assert.fail();
  return {
    on,
    histories,
    running,
    warnings,
    stopOnA(vm: string): Promise<void> {
      running.pop();
      return toPromise((done) => on('a').recordStop({ reference: { name: vm } } as Guest, done));
    },
    start: (vm: string, spec: DomainSpec, host: string, mayAskHome = true): Promise<void> =>
      toPromise((done) => on(host).checkVolumesBeforeBoot(vm, spec, done, mayAskHome)),
    async runOnA(
      vm: string,
      file: string,
      isShared: boolean,
      backingFiles: readonly string[] = [],
    ) {
      const images = [
        { drive: 'vda', file, format: 'raw', backingFiles, isShared, host: isShared ? null : 'a' },
      ];
      histories.set(vm, { lastOwner: 'a', lastEpoch: 0, revision: 1, isSameRun: true, images });
      running.push({ vm, owner: 'a' });
      on('a').registry.refreshRecordIfDue(
        { reference: { name: vm, kind: 'libvirt' } } as Guest,
        images,
      );
      await until(() => documents.byKey.has(`volumes/${vm}`), 'the volumes are logged');
    },
  };
}

test('a domain that was adopted while shut off starts on another host only with the same volumes', async () => {
  const { start } = startCluster();
  for (const file of ['a/nfs/off.raw', 'b/nfs/off.raw', 'shared/off.raw']) write(file, 'data');
  await assert.rejects(start('off', domain('/nfs/off.raw', ['/nfs']), 'b'), {
    message: '/nfs/off.raw on b is not the volume that "off" has on a',
  });
  await assert.rejects(start('off', domain('/dev/sdb', ['/dev']), 'b'), /is not the volume/);
  await start('off', domain('/nfs/off.raw', ['/nfs']), 'a');
  await start('off', domain('/shared/off.raw', ['/shared']), 'b');
});

test('a VM with a shared overlay starts with a copy of its backing file, but not with a different file', async () => {
  const { start, runOnA, running } = startCluster();
  const files = { 'shared/top': '', 'a/base': 'new', 'b/base': 'old', 'c/base': 'new' };
  for (const [file, text] of Object.entries(files)) write(file, text);
  await runOnA('thin', '/shared/top', true, ['/base']);
  running.pop();
  const spec = domain('/shared/top', ['/shared']);
  await assert.rejects(start('thin', spec, 'b'), /\/base, a backing file .* other content on b/);
  await start('thin', spec, 'c');
  await start('thin', { ...spec, host: 'b', currentAt: 1 }, 'b');
});

test('a domain that has not run since its adoption starts elsewhere only on the files that its home reads', async () => {
  const { start, runOnA, running } = startCluster();
  const files = { 'shared/clone.qcow2': '', 'a/latest': 'v1', 'b/latest': 'v2', 'c/latest': 'v1' };
  for (const [file, text] of Object.entries(files)) write(file, text);
  const spec = domain('/shared/clone.qcow2', ['/shared'], "<driver type='qcow2'/>");
  await assert.rejects(start('clone', spec, 'b'), /a backing file .* other content on b than on a/);
  await start('clone', spec, 'c');
  await assert.rejects(start('clone', spec, 'c', false), /only a can tell/);
  await runOnA('clone', '/shared/clone.qcow2', true, ['/latest']);
  running.pop();
  await start('clone', spec, 'c', false);

  const kernel = { ...spec, xml: '<domain><os><kernel>/latest</kernel></os></domain>' };
  await assert.rejects(start('linux', kernel, 'b'), /which "linux" reads, has other content/);
  await start('linux', kernel, 'c');
  await start('linux', kernel, 'c', false);
});

test('a start that cannot read the last writes warns, and is refused if their storage hangs', async () => {
  const { start, runOnA, stopOnA, warnings, on, running } = startCluster();
  write('a/dev/sdb', 'last write');
  await runOnA('db', '/dev/sdb', true);
  await stopOnA('db');
  const spec = domain('/dev/sdb', ['/dev']);
  await start('db', spec, 'c');
  assert.match(warnings.join(), /^cannot check that \/dev\/sdb has the last writes of "db"/);
  assert.deepEqual(on('c').warnings(), [], 'another host may yet be chosen');
  running.push({ vm: 'db', owner: 'c', by: { type: 'registered' } });
  assert.deepEqual(on('c').warnings(), warnings);
  running.pop();
  write('c/dev/sdb', 'hangs');
  await assert.rejects(start('db', spec, 'c'), HANG);
});

test('a host that cannot record the last writes warns until the VM runs again', async () => {
  const { runOnA, stopOnA, on, running, histories } = startCluster();
  write('a/dev/sdb', 'hangs');
  await runOnA('db', '/dev/sdb', true);
  await assert.rejects(stopOnA('db'), HANG);
  running.push({ vm: 'db', owner: 'b' });
  assert.match(on('a').warnings().join(), /^cannot record the last writes of "db".*no answer$/);
  histories.set('db', { ranEpoch: 2 });
  assert.deepEqual(on('a').warnings(), []);
});

test('the disk of a domain that was never adopted is not overwritten', async () => {
  write('a/run/libvirt/qemu/db.xml', `<domstatus>${xmlOf('db', '/dev/sdb')}</domstatus>`);
  write('b/etc/libvirt/qemu/broken.xml', '<domain');
  write('b/etc/libvirt/qemu/old.xml', xmlOf('old', '/old.raw'));
  write('b/old.raw', 'data');
  const overwrite = (target: string, vm = 'web'): Promise<void> => {
    const disk = copiedDisk({ target, mayOverwrite: true });
    return run(refuseTargetVolumesInUse(askHosts(), { vm, to: 'b', hosts: ['a', 'b'] }, [disk]));
  };
  await assert.rejects(
    overwrite('/dev/sdc1'),
    /"db" has its disk \/dev\/sdb there, as defined on a/,
  );
  await assert.rejects(overwrite('/old.raw'), /"old" has its disk/);
  await overwrite('/old.raw', 'old');
  await overwrite('/dev/sdb');
});

test("no target disk is overwritten while a host cannot read its domains' disks", async () => {
  write('c/etc/libvirt/qemu/db.xml', xmlOf('db', '/loop'));
  fs.symlinkSync('loop', join(root, 'c/loop'));
  const overwrite = (faulty?: string, fault = noAnswerError('it')): Promise<void> => {
    const ask = askHosts(faulty ? { [faulty]: fault } : {});
    const disk = copiedDisk({ target: '/dev/sdb', mayOverwrite: true });
    return run(refuseTargetVolumesInUse(ask, { vm: 'web', to: 'b', hosts: ['b', 'c'] }, [disk]));
  };
  await assert.rejects(overwrite(), /c cannot tell .* cannot read \/loop, a disk of "db"/);
  fs.rmSync(join(root, 'c/loop'));
  await overwrite();
  for (const host of ['b', 'c']) {
    await assert.rejects(overwrite(host), /does not answer/);
    await assert.rejects(overwrite(host, protocolViolation('a bad question')), /a bad question/);
  }
  fs.symlinkSync('loop.xml', join(root, 'c/etc/libvirt/qemu/loop.xml'));
  await assert.rejects(
    toPromise((done) => hostOf('c').domainFiles?.(done)),
    { code: 'ERR_DWCP_STORAGE' },
  );
});

test("another VM's hung storage refuses only a target that may be overwritten", async () => {
  write('leftover.raw', 'data');
  const target = join(root, 'leftover.raw');
  const other = { vm: 'db', file: '/nfs/db.raw', identity: null, isIdentifiedByLocalPath: true };
  const volumesOfOtherVms = () => call<readonly UsedVolume[]>((done) => done(succeeded([other])));
  const description = {
    name: 'web',
    launch: { sourceVolumes: [] },
    logged: { sourceEpoch: 1, volumesOfOtherVms },
  } as unknown as GuestDescription;
  const volumes: VolumeInspector = {
    ...real,
    find: (file, done) => (file === other.file ? done(failed(HANG)) : real.find(file, done)),
  };
  const host = { ...realImageStore(join(root, 'data')), volumes };
  const examine = (mayOverwrite: boolean) =>
    run(examineTargets(host, [copiedDisk({ target, mayOverwrite })], description, false));
  assert.equal((await examine(false)).evidence.get(target)?.overlappingUsedVolume, null);
  await assert.rejects(examine(true), HANG);
});

test("another VM's disk is no base for an overlay, but its backing file is", async () => {
  write('golden.raw', 'a template');
  const file = join(root, 'golden.raw');
  const host = { ...realImageStore(join(root, 'data')), volumes: real };
  const samples = await toPromise<ImageFingerprints>((done) => host.files.sample([file], done));
  const bases = [{ file, format: 'raw', likeness: samples.get(file) ?? assert.fail() }];
  const disk = copiedDisk({ target: join(root, 'clone.qcow2'), bases });
  const isUsable = async (isWritten: boolean) => {
    const other = { vm: 'golden', file, identity: null, isIdentifiedByLocalPath: true, isWritten };
    const volumesOfOtherVms = () => call<readonly UsedVolume[]>((done) => done(succeeded([other])));
    const description = {
      name: 'clone',
      launch: { sourceVolumes: [] },
      logged: { sourceEpoch: 1, volumesOfOtherVms },
    } as unknown as GuestDescription;
    return (await run(examineTargets(host, [disk], description, false))).fingerprints.has(file);
  };
  assert.deepEqual([await isUsable(true), await isUsable(false)], [false, true]);
});
