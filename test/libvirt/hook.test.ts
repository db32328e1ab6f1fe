/** Runs the installed hook as libvirt does, against an agent that answers as the test says. */
import assert from 'node:assert/strict';
import { execFile, execFileSync, spawnSync } from 'node:child_process';
import {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { HookUuidList } from '../../src/actors/vms/domains/hook-list.ts';
import { libvirtDaemon } from '../../src/hypervisors/libvirt/real/daemon.ts';
import { findMissingState } from '../../src/hypervisors/libvirt/real/firmware-state.ts';
import { hookFileOf, RealHook } from '../../src/hypervisors/libvirt/real/hook.ts';
import { refuseUnknownOverlays } from '../../src/hypervisors/libvirt/real/overlays.ts';
import { refuseLibvirtQemu } from '../../src/hypervisors/qemu/startup/libvirt-qemu.ts';
import type { DomainHook, DomainStartQuery, ListedDomain } from '../../src/ports/domains.ts';
import { withMigrationId } from '../../src/protocols/libvirt/hook.ts';
import { element, formatXml } from '../../src/protocols/libvirt/xml.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { until } from '../util/until.ts';

const UUID = '11111111-2222-4333-8444-555555555555';
const NAME = `it's "a" $(vm)`;
const domain = (uuid: string) => element('domain', {}, [element('uuid', {}, uuid)]);

function temporary(t: TestContext): string {
  const root = mkdtempSync(join(tmpdir(), "dwcp hook's-"));
  t.after(() => rmSync(root, { recursive: true }));
  return root;
}

async function installed(t: TestContext) {
  const root = temporary(t);
  const socket = join(root, 'run/libvirt/libvirt-sock');
  mkdirSync(join(root, 'run/libvirt'), { recursive: true });
  // libvirt is installed, but stopped.
  mkdirSync(join(root, 'etc/libvirt/qemu'), { recursive: true });
  const newHook = () => new RealHook(socket, join(root, 'data'), libvirtDaemon(socket));
  const hook = newHook();
  const questions: DomainStartQuery[] = [];
  const refusal = failed(new DwcpError('ERR_DWCP_NOT_OWNER', 'not here', { hint: 'Go there.' }));
  const stop = hook.answerStartQueries((question, done) => {
    questions.push(question);
    const isAllowed = question.migrationId !== null || question.unguardedDisks?.length === 0;
    done(isAllowed ? succeeded(undefined) : refusal);
  });
  t.after(stop);
  await toPromise<void>((done) => hook.guardDomains([UUID], done));
  const run = (operation: string, xml = domain(UUID)): Promise<string> =>
    new Promise((resolve) => {
      const args = [NAME, operation, 'begin', '-'];
      const child = execFile(hookFileOf(socket), args, (error, out, complaint) => {
        resolve(`${error?.code ?? 0} ${out}${complaint}`.trim());
      });
      child.stdin?.on('error', () => {}).end(formatXml(xml));
    });
  return { root, file: hookFileOf(socket), hook, newHook, questions, stop, run };
}

test("the hook asks the agent whether a domain may start, and returns the agent's answer to libvirt", async (t) => {
  const { hook, questions, run } = await installed(t);
  assert.deepEqual(hook.guardedUuids(), [UUID]);
  assert.equal(await run('prepare'), '1 dwcp: not here. Go there.');
  assert.equal(await run('prepare', withMigrationId(domain(UUID), 'm-1')), '0');
  assert.deepEqual(questions, [
    { name: NAME, uuid: UUID, migrationId: null },
    { name: NAME, uuid: UUID, migrationId: 'm-1' },
  ]);
});

test('without an agent the hook refuses only starts, and only of managed domains', async (t) => {
  const { stop, run } = await installed(t);
  stop();
  assert.match(await run('prepare'), /^1 dwcp: the agent does not answer/);
  assert.equal(await run('prepare', domain(UUID.replace('1', '9'))), '0');
  for (const operation of ['reconnect', 'started', 'stopped', 'release', 'restore']) {
    assert.equal(await run(operation), '0');
  }
});

function unmanaged(file: string, ...flags: string[]) {
  const children = [element('source', { file }), ...flags.map((flag) => element(flag))];
  const devices = element('devices', {}, [element('disk', { type: 'file' }, children)]);
  return element('domain', {}, [element('uuid', {}, UUID.replace('1', '9')), devices]);
}

test('the hook shows the agent the writable disks of an unmanaged domain, and obeys its answer', async (t) => {
  const { questions, run } = await installed(t);
  assert.equal(await run('prepare', unmanaged('/san/R&D')), '1 dwcp: not here. Go there.');
  assert.equal(questions[0]?.unguardedDisks?.[0]?.location, '/san/R&D');
  assert.equal(await run('prepare', unmanaged('/san/R&D', 'readonly')), '0');
});

test("without an agent the hook refuses an unmanaged domain only for a managed VM's name or writable disk", async (t) => {
  const { root, hook, stop, run } = await installed(t);
  stop();
  const [disk, link] = [join(root, 'R&D'), join(root, 'link')];
  symlinkSync(disk, link);
  hook.reserve(['db'], [disk]);
  for (const file of [disk, link])
    assert.match(await run('prepare', unmanaged(file)), /^1 dwcp: .* has the disk .*R&D/);
  assert.equal(await run('prepare', unmanaged(disk, 'readonly')), '0');
  assert.equal(await run('prepare', unmanaged('/san/other')), '0');
  hook.reserve([NAME], []);
  assert.match(await run('prepare', unmanaged('/san/other')), /^1 dwcp: .* has the name it's/);
});

function libvirtWithLeftover(hook: DomainHook) {
  const down = failed(new DwcpError('ERR_DWCP_TIMEOUT', 'libvirtd does not answer'));
  return {
    hook,
    isDown: false,
    autostart: true,
    isPresent: () => true,
    list(done: Completion<readonly ListedDomain[]>) {
      done(this.isDown ? down : succeeded([{ name: NAME, uuid: UUID, state: 'off' }]));
    },
    setAutostart(_: string, autostart: boolean, done: Completion<void>) {
      this.autostart = autostart;
      done(succeeded(undefined));
    },
  };
}

async function syncAMinute(list: HookUuidList): Promise<void> {
  for (let round = 0; round <= 60; round += 1)
    await toPromise<void>((done) => list.syncWithLog([], done));
}

test('the hook keeps a UUID that the log has lost while hosts are absent from a recovery', async (t) => {
  const { hook } = await installed(t);
  let hasAbsentHosts = true;
  const list = new HookUuidList(libvirtWithLeftover(hook), () => hasAbsentHosts);
  await syncAMinute(list);
  assert.deepEqual([hook.guardedUuids(), list.mayBeLost(UUID)], [[UUID], true]);
  hasAbsentHosts = false;
  await syncAMinute(list);
  assert.deepEqual(hook.guardedUuids(), []);
});

test('a domain that was released while this host was down loses its autostart before the hook lets it start', async (t) => {
  const { hook } = await installed(t);
  const libvirt = libvirtWithLeftover(hook);
  const list = new HookUuidList(libvirt, () => false);
  libvirt.isDown = true;
  await syncAMinute(list);
  assert.deepEqual([hook.guardedUuids(), libvirt.autostart], [[UUID], true]);
  libvirt.isDown = false;
  await syncAMinute(list);
  assert.deepEqual([hook.guardedUuids(), libvirt.autostart], [[], false]);
});

test('the hook refuses virsh migrate of a managed domain at the migrate step, without asking the agent', async (t) => {
  const { questions, run } = await installed(t);
  assert.match(await run('migrate'), /^1 dwcp: .* Move it with: dwcp migrate$/);
  assert.equal(await run('migrate', withMigrationId(domain(UUID), 'm-1')), '0');
  assert.equal(await run('migrate', domain(UUID.replace('1', '9'))), '0');
  assert.deepEqual(questions, []);
});

test("a starting agent restores a hook that was deleted or disabled, before it has read the cluster's log", async (t) => {
  const { file, newHook, stop, run } = await installed(t);
  stop();
  for (const damage of [() => rmSync(file), () => chmodSync(file, 0o644)]) {
    damage();
    newHook().answerStartQueries(() => {})();
    assert.match(await run('migrate'), /managed by the cluster/);
  }
});

test('a hook that cannot be written is reported as a problem until a write succeeds', async (t) => {
  const { root, hook } = await installed(t);
  const hooks = join(root, 'etc/libvirt/hooks');
  const guard = () => toPromise<void>((done) => hook.guardDomains([UUID], done));
  rmSync(hooks, { recursive: true });
  writeFileSync(hooks, '');
  await assert.rejects(guard(), (error) => error === hook.problem);
  rmSync(hooks);
  await guard();
  assert.equal(hook.problem, null);
});

test('while libvirt resets file owners after a stop, the hook makes writable shared images read-only, and no others', async (t) => {
  const ownMounts = ['--map-root-user', '--mount'];
  if (spawnSync('unshare', [...ownMounts, 'true']).status !== 0)
    return t.skip('needs root or user namespaces');
  const { root, file, hook, stop } = await installed(t);
  stop();
  const [image, nvram] = ['nfs/R&D <1>', 'nfs/vars'];
  const names = [image, nvram, 'nfs/disc', 'nfs/base', 'nfs-not'];
  mkdirSync(join(root, 'nfs'));
  for (const name of names) writeFileSync(join(root, name), '');
  hook.preserveImageOwners(UUID, [join(root, 'nfs')]);
  const source = (name: string) => element('source', { file: join(root, name), index: '1' });
  const disks = [
    [source(image), element('backingStore', {}, [source('nfs/base')])],
    [source('nfs/disc'), element('readonly')],
    [source('nfs-not')],
  ].map((children) => element('disk', { type: 'file' }, children));
  const xml = element('domain', {}, [
    element('uuid', {}, UUID),
    element('os', { firmware: 'efi' }, [element('nvram', { format: 'raw' }, join(root, nvram))]),
    element('devices', {}, disks),
  ]);
  writeFileSync(join(root, 'xml'), formatXml(xml));
  const readOnlyAfter = (steps: string) => {
    const script = `for step in ${steps}; do "$0" vm $step < xml 2> /dev/null; done
      for name; do [ -w "$name" ] || echo "$name"; done`;
    const args = [...ownMounts, 'sh', '-c', script, file, ...names];
    return execFileSync('unshare', args, { cwd: root, encoding: 'utf8' });
  };
  assert.equal(readOnlyAfter('stopped release'), '');
  assert.equal(readOnlyAfter('stopped stopped prepare'), '');
  assert.equal(readOnlyAfter('stopped'), `${image}\n${nvram}\n`);
  hook.preserveParkedImageOwners(UUID, ['/']);
  assert.equal(readOnlyAfter('stopped'), `${image}\n${nvram}\nnfs-not\n`);
  assert.equal(readOnlyAfter('release stopped'), `${image}\n${nvram}\n`);
});

for (const place of ['default', 'named']) {
  test(`a TPM state at its ${place} path comes back after libvirt deleted it, at the latest before a start`, async (t) => {
    const { root, run } = await installed(t);
    const state = join(root, place === 'named' ? 'R&D tpm' : `var/lib/libvirt/swtpm/${UUID}`);
    const [file, copy] = [join(state, 'tpm2/tpm2-00.permall'), `${state}.dwcp-copy`];
    mkdirSync(join(state, 'tpm2'), { recursive: true });
    writeFileSync(file, 'keys');
    const source = place === 'named' ? [element('source', { type: 'dir', path: state })] : [];
    const tpm = element('tpm', {}, [element('backend', { type: 'emulator' }, source)]);
    const xml = element('domain', {}, [
      ...withMigrationId(domain(UUID), 'allowed').children,
      element('devices', {}, [tpm]),
    ]);
    assert.equal(await run('release', xml), '0');
    renameSync(state, join(root, 'deleted'));
    await until(() => existsSync(file), 'the state is back');

    // The host went down before the state was back.
    renameSync(state, copy);
    assert.deepEqual(await findMissingState([state, root]), [root]);
    assert.equal(await run('prepare', xml), '0');
    assert.equal(readFileSync(file, 'utf8'), 'keys');

    renameSync(join(root, 'deleted'), copy);
    writeFileSync(file, 'newer keys');
    assert.equal(await run('prepare', xml), '0');
    assert.deepEqual([readFileSync(file, 'utf8'), existsSync(copy)], ['newer keys', false]);
  });
}

test('an NVRAM is copied aside when its domain ends, and that copy never comes back by itself', async (t) => {
  const { root, run } = await installed(t);
  const nvram = join(root, 'R&D vars');
  writeFileSync(nvram, 'keys', { mode: 0o600 });
  const xml = element('domain', {}, [
    ...withMigrationId(domain(UUID), 'allowed').children,
    element('os', {}, [element('nvram', { format: 'raw' }, nvram)]),
    element('devices', {}, [
      element('disk', {}, [element('source', { file: join(root, 'disk') })]),
    ]),
  ]);
  assert.equal(await run('release', xml), '0');
  rmSync(nvram);
  for (const step of ['prepare', 'release']) assert.equal(await run(step, xml), '0');
  const copy = `${nvram}.dwcp-copy`;
  assert.deepEqual([readFileSync(copy, 'utf8'), statSync(copy).mode & 0o777], ['keys', 0o600]);
  assert.deepEqual(await findMissingState([nvram]), [nvram]);
});

test('a disk is refused if an unknown qcow2 overlay in its directory uses it as a backing file', async (t) => {
  const directory = temporary(t);
  const [disk = '', other = ''] = ['vm.img', 'other.img'].map((name) => join(directory, name));
  for (const file of [disk, other]) writeFileSync(file, 'data');
  const header = Buffer.from('514649fb00000003000000000000001400000006', 'hex');
  writeFileSync(join(directory, 'vm.snap'), Buffer.concat([header, Buffer.from('vm.img')]));
  const places = { declared: [], imageDirectories: [] };
  await refuseUnknownOverlays('vm', [other], places);
  await assert.rejects(
    refuseUnknownOverlays('vm', [disk], places),
    /vm\.snap is a snapshot on top of/,
  );
});

test('adopting a QEMU that libvirt started is refused, with the command that adopts its domain instead', () => {
  const key = '{"qom-type":"secret","id":"masterKey0","file":"/var/lib/libvirt/x/master-key.aes"}';
  const args = ['qemu', '-name', 'guest=web,, 1,debug-threads=on'];
  refuseLibvirtQemu(args);
  assert.throws(() => refuseLibvirtQemu([...args, '-object', key]), {
    hint: "Adopt the domain instead: dwcp vm adopt --libvirt 'web, 1'",
  });
});
