/** What the destination of a live migration does with UEFI variables, on real files. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, relative } from 'node:path';
import { after, test } from 'node:test';
import { requireNvramUnchanged } from '../../src/hypervisors/libvirt/disks/nvram.ts';
import { LeftState } from '../../src/hypervisors/libvirt/real/left-state.ts';
import { packNvram, realFirmwareState } from '../../src/hypervisors/libvirt/real/live-state.ts';
import { ImageRecords } from '../../src/hypervisors/vmm/disks/images/records.ts';
import type { GuestDescription } from '../../src/ports/hypervisor.ts';
import type { DomainLaunch, StateVersion } from '../../src/ports/libvirt/launch-data.ts';
import { parseXml } from '../../src/protocols/libvirt/xml.ts';
import type { Completion } from '../../src/util/errors.ts';
import { completeFromPromise, toPromise } from '../../src/util/promised.ts';
import { runStepsWithoutClock } from '../../src/util/steps.ts';

const root = fs.mkdtempSync(join(tmpdir(), 'dwcp-live-state-'));
after(() => fs.rmSync(root, { recursive: true }));
const socketOf = (host: string): string => join(root, host, 'run/libvirt/libvirt-sock');
const state = realFirmwareState(socketOf('b'), new LeftState(new ImageRecords(root)));
const read = (file: string): string => fs.readFileSync(file, 'utf8');
const xmlOf = (vm: string, nvram: string): string =>
  `<domain><name>${vm}</name><os><nvram>${nvram}</nvram></os></domain>`;

function write(name: string, text: string): string {
  fs.mkdirSync(dirname(join(root, name)), { recursive: true });
  fs.writeFileSync(join(root, name), text);
  return join(root, name);
}

const versionOf = (file: string) =>
  toPromise<StateVersion | null>((done) => state.versionOf(file, done));

/** Host a has the variables at `source`, and the domain names `target` on host b. */
async function migrate(
  source: string,
  target: string,
  { meanwhile = (): void => {}, declaredShared = [] as string[] } = {},
): Promise<void> {
  write('a/etc/libvirt/qemu/efi.xml', xmlOf('efi', source));
  const launch = { nvram: await versionOf(source), declaredShared };
  meanwhile();
  const readNvram = (_: string, done: Completion<Uint8Array>): void =>
    completeFromPromise(() => packNvram(socketOf('a'), 'efi', source), done);
  const description = { name: 'efi', launch, source: { readNvram } };
  const domain = parseXml(xmlOf('efi', target));
  for (const step of [state.admit, state.receiveNvram])
    await toPromise((done) =>
      step(domain, description as unknown as GuestDescription<DomainLaunch>, done),
    );
}

test('the UEFI variables are in place before the VM arrives, and an unknown file is kept', async () => {
  const target = write('b/kept.fd', 'of a deleted VM');
  for (const variables of ['first', 'second']) {
    await migrate(write('a/kept.fd', variables), target);
    assert.deepEqual([read(target), read(`${target}.dwcp-old`)], [variables, 'of a deleted VM']);
  }
});

test("the UEFI variables never take the path of another domain's, even before it has run", async () => {
  const target = join(root, 'b/portal.fd');
  write('b/etc/libvirt/qemu/old.xml', xmlOf('old', target));
  await assert.rejects(migrate(write('a/portal.fd', 'new'), target), /"old" uses that path too/);
  write('b/portal.fd', 'old');
  await assert.rejects(migrate(join(root, 'a/portal.fd'), target), /"old" uses that path too/);
  assert.equal(read(target), 'old');
});

test("another spelling of the path, or a claim that it is shared, does not reach another domain's variables", async () => {
  const [source, target] = [write('a/spelled.fd', 'new'), write('b/nvram/spelled.fd', 'old')];
  write('b/etc/libvirt/qemu/other.xml', xmlOf('other', target));
  fs.symlinkSync('nvram', join(root, 'b/link'));
  for (const path of ['b/nvram//spelled.fd', 'b/nvram/./spelled.fd', 'b/link/spelled.fd'])
    await assert.rejects(migrate(source, `${root}/${path}`), /"other" uses that path too/);
  await assert.rejects(migrate(source, target, { declaredShared: ['/'] }), /"other" uses/);
  await migrate(source, relative(process.cwd(), target));
  assert.equal(read(target), 'old');
});

test('a file that both hosts see is never replaced under the running VM', async () => {
  const file = write('shared.fd', 'before');
  const { ino } = fs.statSync(file);
  await migrate(file, file, { meanwhile: () => void write('shared.fd', 'after') });
  assert.deepEqual([fs.statSync(file).ino, read(file)], [ino, 'after']);
});

test("a source sends no file but its domain's NVRAM", async () => {
  await assert.rejects(packNvram(socketOf('a'), 'efi', write('other', 'x')), /is not the NVRAM/);
});

test('a paused VM does not arrive with variables older than its last write', async () => {
  const file = write('a/paused.fd', 'before');
  const launch = { xml: xmlOf('efi', file), nvram: await versionOf(file) } as DomainLaunch;
  const check = () =>
    toPromise((done) => runStepsWithoutClock(requireNvramUnchanged(state, launch), done));
  await check();
  write('a/paused.fd', 'after');
  await assert.rejects(check(), /changed its UEFI variables/);
});
