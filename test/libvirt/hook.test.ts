/** Runs the installed hook as libvirt does, against an agent that answers as the test says. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { hookFileOf, RealHook } from '../../src/hypervisors/libvirt/real/hook.ts';
import { refuseUnknownOverlays } from '../../src/hypervisors/libvirt/real/overlays.ts';
import { refuseLibvirtQemu } from '../../src/hypervisors/libvirt-guest.ts';
import type { HookQuestion } from '../../src/ports/domains.ts';
import { withMigrationId } from '../../src/protocols/libvirt/hook.ts';
import { element, formatXml } from '../../src/protocols/libvirt/xml.ts';
import { DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { promised } from '../../src/util/promised.ts';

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
  writeFileSync(socket, '');
  const hook = new RealHook(socket, join(root, 'data'));
  const questions: HookQuestion[] = [];
  const refusal = failed(new DwcpError('ERR_DWCP_NOT_OWNER', 'not here', { hint: 'Go there.' }));
  const stop = hook.serve((question, done) => {
    questions.push(question);
    done(question.migrationId === null ? refusal : succeeded(undefined));
  });
  t.after(stop);
  await promised<void>((done) => hook.guard([UUID], done));
  const run = (operation: string, xml = domain(UUID)): Promise<string> =>
    new Promise((resolve) => {
      const args = [NAME, operation, 'begin', '-'];
      const child = execFile(hookFileOf(socket), args, (error, out, complaint) => {
        resolve(`${error?.code ?? 0} ${out}${complaint}`.trim());
      });
      child.stdin?.on('error', () => {}).end(formatXml(xml));
    });
  return { hook, questions, stop, run };
}

test('the hook passes on the question and the answer', async (t) => {
  const { hook, questions, run } = await installed(t);
  assert.deepEqual(hook.guarded(), [UUID]);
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

test('virsh migrate is refused before libvirt has a domain to clean up', async (t) => {
  const { questions, run } = await installed(t);
  assert.match(await run('migrate'), /^1 dwcp: .* Move it with: dwcp migrate$/);
  assert.equal(await run('migrate', withMigrationId(domain(UUID), 'm-1')), '0');
  assert.equal(await run('migrate', domain(UUID.replace('1', '9'))), '0');
  assert.deepEqual(questions, []);
});

test('a snapshot beside a disk is found by its backing file', async (t) => {
  const directory = temporary(t);
  const [disk = '', other = ''] = ['vm.img', 'other.img'].map((name) => join(directory, name));
  for (const file of [disk, other]) writeFileSync(file, 'data');
  const header = Buffer.from('514649fb00000003000000000000001400000006', 'hex');
  writeFileSync(join(directory, 'vm.snap'), Buffer.concat([header, Buffer.from('vm.img')]));
  await refuseUnknownOverlays('vm', [other]);
  await assert.rejects(refuseUnknownOverlays('vm', [disk]), /vm\.snap is a snapshot on top of/);
});

test('a QEMU of libvirt is refused with the command that adopts its domain', () => {
  const key = '{"qom-type":"secret","id":"masterKey0","file":"/var/lib/libvirt/x/master-key.aes"}';
  const args = ['qemu', '-name', 'guest=web,, 1,debug-threads=on'];
  refuseLibvirtQemu(args);
  assert.throws(() => refuseLibvirtQemu([...args, '-object', key]), {
    hint: "Adopt the domain instead: dwcp vm adopt --libvirt 'web, 1'",
  });
});
