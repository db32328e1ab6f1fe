/** A VM's definition tracks its disks through snapshots and migrations, using only the log. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Definition } from '../../src/actors/definitions/definition.ts';
import {
  definitionOf,
  hostWithCurrentDisks,
  maybeSnapshottedImages,
  resolveBootSpec,
} from '../../src/actors/vms/boot-spec.ts';
import type { VmSpec } from '../../src/ports/vms.ts';
import { parseOpenImages } from '../../src/protocols/vmm/open-images.ts';
import { image, LoggedVm, VM } from '../protocols/ownership/logged-vm.ts';

type QemuSpec = Extract<VmSpec, { kind: 'qemu' }>;

const BASE = image('/san/base', { isShared: true });
const OVERLAY = image('/san/top', { format: 'qcow2', backingFiles: [BASE.file], isShared: true });

function spec(file: string, place: 'shared' | 'local', more: Partial<QemuSpec> = {}): QemuSpec {
  const [sharedDisks, localDisks] = place === 'shared' ? [[file], []] : [[], [file]];
  const args = ['-drive', `file=${file},format=raw,if=virtio,discard=unmap`];
  return { kind: 'qemu', args, sharedDisks, localDisks, ...more };
}

/** No host has any records of images. */
const factsOf = ({ machine }: LoggedVm, self: string) => ({
  self,
  machine,
  lastImageEpoch: () => 0,
});
const define = (log: LoggedVm, submittedSpec: VmSpec, host = 'a') =>
  definitionOf(VM, submittedSpec, factsOf(log, host));
const boot = (log: LoggedVm, definition: Definition, host: string) =>
  resolveBootSpec(VM, definition, host, factsOf(log, host)) as QemuSpec;
const drive = (log: LoggedVm, definition: Definition, host: string) =>
  boot(log, definition, host).args[1];

test('a VM whose local disk migrated starts at its destination, from the copy, and nowhere else', () => {
  const log = new LoggedVm();
  const definition = define(log, spec('/a/db', 'local'));
  log.start('a', image('/a/db')).migrate('b', true).report(image('/b/db')).stop();
  for (const current of [definition, define(log, spec('/a/db', 'local'))]) {
    assert.equal(hostWithCurrentDisks(VM, current, factsOf(log, 'c')), 'b');
    assert.equal(drive(log, current, 'b'), 'if=virtio,discard=unmap,file=/b/db,format=raw');
    assert.throws(() => boot(log, current, 'a'), /last writes in \/b\/db on "b", not on "a"/);
  }
  log.start('b', image('/b/db')).stop();
  assert.match(drive(log, definition, 'b') ?? '', /file=\/b\/db/);
});

test('a local disk that migrated to the same path on another host cannot be booted from the old host', () => {
  const log = new LoggedVm()
    .start('a', image('/db'))
    .migrate('b', true)
    .report(image('/db'))
    .stop();
  assert.throws(() => boot(log, define(log, spec('/db', 'local')), 'a'), /on "b"/);
});

test('no host boots a shared volume after a migration copied it, even if the destination never reported the new file', () => {
  const log = new LoggedVm().start('a', image(BASE.file));
  const definition = define(log, spec(BASE.file, 'shared'));
  assert.deepEqual(boot(log, definition, 'c'), definition.spec);
  log.migrate('b', true);
  assert.throws(
    () => boot(log, definition, 'c'),
    /on "b", but their file names were never reported/,
  );
  log.report(image('/b/db')).claim('c');
  assert.throws(() => boot(log, definition, 'c'), { code: 'ERR_DWCP_LOCAL_DISK' });
  assert.equal(hostWithCurrentDisks(VM, definition, factsOf(log, 'c')), 'b');
});

test('a volume declared shared only after the VM started can be booted anywhere, as long as no migration copies it', () => {
  const log = new LoggedVm().start('a', image(BASE.file));
  const definition = define(log, spec(BASE.file, 'shared'));
  log.migrate('b').report(image(BASE.file));
  assert.deepEqual(boot(log, definition, 'c'), definition.spec);
});

test('a VM does not boot from its defined volume if the log has only ever recorded it writing to another file', () => {
  const log = new LoggedVm();
  const definition = define(log, spec(BASE.file, 'shared'));
  log.start('b', image('/b/db')).claim('c');
  assert.throws(() => boot(log, definition, 'c'), /last wrote to \/b\/db/);
});

test('a start after a snapshot boots the overlay: anywhere if it is shared, else on its host', () => {
  const log = new LoggedVm();
  const definition = define(log, spec(BASE.file, 'shared'));
  log.start('a', BASE).report({ ...OVERLAY, isShared: false });
  assert.throws(() => boot(log, definition, 'c'), /\/san\/top on "a"/);
  log.report(OVERLAY).stop();
  const booted = boot(log, definition, 'c');
  assert.match(booted.args[1] ?? '', /file=\/san\/top,format=qcow2$/);
  assert.deepEqual(booted.sharedDisks, [BASE.file, OVERLAY.file]);
});

test('under PBFT, an overlay reported by only one host is not booted elsewhere until the definition names it', () => {
  const log = new LoggedVm('pbft').start('a', BASE).report(OVERLAY).stop();
  assert.throws(
    () => boot(log, define(log, spec(BASE.file, 'shared')), 'c'),
    /\/san\/top, according to only one host/,
  );
  assert.match(
    drive(log, define(log, spec(OVERLAY.file, 'shared')), 'c') ?? '',
    /^file=\/san\/top/,
  );
});

test('disksAreCurrent overrides the disk images recorded in the log, but not those that a later run reports', () => {
  const log = new LoggedVm().start('a', BASE).report(OVERLAY).stop();
  const plain = spec(BASE.file, 'shared');
  const definition = define(log, { ...plain, disksAreCurrent: true });
  assert.deepEqual(boot(log, definition, 'c'), plain);
  log.start('c', BASE).stop();
  assert.deepEqual(boot(log, definition, 'c'), plain);
  log.start('c', BASE).report(OVERLAY).stop();
  assert.match(drive(log, definition, 'c') ?? '', /\/san\/top/);
});

test("a file on another host replaces a VM's local disk only if the definition sets disksAreCurrent", () => {
  const log = new LoggedVm().start('a', image('/db'));
  const repeated = define(log, spec('/db', 'local'), 'b');
  log.stop();
  assert.throws(() => boot(log, repeated, 'b'), /on "a", not on "b"/);
  assert.deepEqual(boot(log, repeated, 'a'), repeated.spec);
  assert.throws(() => define(log, spec('/db', 'local'), 'b'), /last wrote to \/db on "a"/);
  const definition = define(
    log,
    Object.assign(spec('/db', 'local'), { disksAreCurrent: true }),
    'b',
  );
  assert.deepEqual(boot(log, definition, 'b'), definition.spec);
  assert.throws(() => boot(log, definition, 'a'), /are on "b"/);
});

test("a VM redefined with another disk boots that disk, and boots the first disk's overlay when changed back", () => {
  const other = image('/san/other', { isShared: true });
  const log = new LoggedVm().start('a', BASE).report(OVERLAY).stop();
  assert.match(
    drive(log, define(log, spec(other.file, 'shared')), 'c') ?? '',
    /^file=\/san\/other/,
  );
  log.start('a', other).migrate('b').report(other).stop();
  assert.match(drive(log, define(log, spec(BASE.file, 'shared')), 'c') ?? '', /\/san\/top/);
});

test('a definition that names its disk by an alias path is bootable until the VM writes to a different file', () => {
  const log = new LoggedVm();
  const definition = define(log, spec('/link/base', 'shared'));
  log.start('a', BASE).migrate('b').report(BASE);
  assert.deepEqual(boot(log, definition, 'c'), definition.spec);
  log.report(OVERLAY);
  assert.throws(() => boot(log, definition, 'c'), /last wrote to \/san\/top/);
});

test('a -blockdev chain is replaced by the current overlay, under the node name that its device uses', () => {
  const args = [
    ...['-blockdev', `driver=file,node-name=f,filename=${BASE.file},cache.direct=on`],
    ...['-blockdev', 'driver=raw,node-name=disk,file=f', '-device', 'virtio-blk,drive=disk'],
  ];
  const log = new LoggedVm().start('a', BASE).report(OVERLAY);
  const [option, node = '', ...rest] = boot(
    log,
    define(log, spec(BASE.file, 'shared', { args })),
    'c',
  ).args;
  const cache = { direct: true };
  const file = { driver: 'file', filename: OVERLAY.file, cache };
  assert.deepEqual(JSON.parse(node), { driver: 'qcow2', 'node-name': 'disk', cache, file });
  assert.deepEqual([option, ...rest], ['-blockdev', '-device', 'virtio-blk,drive=disk']);
});

test('a VM whose base and overlay are both declared shared boots the overlay, though its arguments name the base', () => {
  const both = { sharedDisks: [BASE.file, OVERLAY.file] };
  for (const engine of ['raft', 'pbft'] as const) {
    const log = new LoggedVm(engine);
    const definition = define(log, spec(BASE.file, 'shared', both));
    log.start('a', BASE).report(OVERLAY).stop();
    assert.match(drive(log, definition, 'c') ?? '', /file=\/san\/top,format=qcow2$/);
  }
});

test('an overlay that was committed into its declared backing file is not booted again', () => {
  const chain = [
    ...['-blockdev', `driver=raw,node-name=base,file.driver=file,file.filename=${BASE.file}`],
    ...['-blockdev', `driver=qcow2,node-name=top,backing=base,file.filename=${OVERLAY.file}`],
  ];
  for (const args of [chain, ['-hda', OVERLAY.file]]) {
    const log = new LoggedVm();
    const sharedDisks = [BASE.file, OVERLAY.file];
    const definition = define(log, spec(OVERLAY.file, 'shared', { args, sharedDisks }));
    log.start('a', OVERLAY);
    assert.deepEqual(boot(log, definition, 'c'), definition.spec);
    log.report(BASE).stop();
    const booted = boot(log, definition, 'c').args.join(' ');
    assert.deepEqual([booted.includes(BASE.file), booted.includes(OVERLAY.file)], [true, false]);
  }
});

test('a base image without a format node is opened without one after its overlay is committed', () => {
  const args = ['-blockdev', `driver=qcow2,node-name=top,file.filename=${OVERLAY.file}`];
  const log = new LoggedVm().start('a', OVERLAY).report({ ...BASE, format: 'file' });
  const [, node = ''] = boot(log, define(log, spec(OVERLAY.file, 'shared', { args })), 'c').args;
  const cache = { direct: false };
  assert.deepEqual(JSON.parse(node), {
    driver: 'file',
    filename: BASE.file,
    cache,
    'node-name': 'top',
  });
});

test('a snapshot of one disk does not change the arguments of another disk on the same backing file', () => {
  const over = (name: string) => ({ ...OVERLAY, drive: name, file: `/san/${name}` });
  const node = (name: string) =>
    `driver=qcow2,node-name=${name},backing=base,file.filename=/san/${name}`;
  const base = `driver=file,node-name=base,filename=${BASE.file}`;
  const args = [base, node('x'), node('y')].flatMap((value) => ['-blockdev', value]);
  const log = new LoggedVm();
  const sharedDisks = [BASE.file, '/san/x', '/san/y'];
  const definition = define(log, spec(BASE.file, 'shared', { args, sharedDisks }));
  log.start('a', over('x'), over('y')).report({ ...over('x'), file: '/san/x2' }, over('y'));
  const [, first, , second = '', , third] = boot(log, definition, 'c').args;
  assert.deepEqual([first, third], [base, node('y')]);
  assert.match(second, /"node-name":"x".*\/san\/x2/);
});

test('a boot is refused if the current overlay cannot be substituted into the QEMU arguments', () => {
  const json = `json:{"file":{"filename":"${BASE.file}"}}`;
  for (const [file, args, sharedDisks] of [
    [BASE.file, ['-hda', json], [json, BASE.file]],
    ['rbd:pool/db', ['-blockdev', 'driver=rbd,node-name=d,pool=pool,image=db'], ['rbd:pool/db']],
  ] as const) {
    const log = new LoggedVm();
    const definition = define(log, spec(file, 'shared', { args, sharedDisks }));
    log.start('a', { ...BASE, file });
    assert.deepEqual(boot(log, definition, 'c'), definition.spec);
    log.report({ ...OVERLAY, backingFiles: [file] });
    assert.throws(() => boot(log, definition, 'c'), /cannot substitute that file/);
  }
});

test('a drive with snapshot=on keeps that option when its file is replaced by the current overlay', () => {
  const log = new LoggedVm().start('a', BASE).report(OVERLAY).stop();
  const args = ['-drive', `file=${BASE.file},snapshot=on`];
  const definition = define(log, spec(BASE.file, 'shared', { args }));
  assert.equal(drive(log, definition, 'c'), 'snapshot=on,file=/san/top,format=qcow2');
});

test('a hot-plugged disk is not mistaken for a replacement of a declared CD image', () => {
  const log = new LoggedVm();
  const definition = define(log, spec(BASE.file, 'shared', { sharedDisks: [BASE.file, '/iso'] }));
  log.start('a', BASE, image('/san/plugged', { drive: 'd1' }));
  assert.deepEqual(boot(log, definition, 'c'), definition.spec);
});

test('a local disk that migrated to the same path and was then unplugged cannot be booted from the old host', () => {
  const log = new LoggedVm();
  const definition = define(log, spec('/db', 'local'));
  log.start('a', image('/db')).migrate('b', true).report(image('/db')).report().stop();
  assert.throws(() => boot(log, definition, 'a'), /on "b"/);
});

test("QEMU's filter nodes, temporary overlays and read-only media are not reported as snapshots", () => {
  const json = (options: object) => `json:${JSON.stringify(options)}`;
  const file = (filename: string) => ({ driver: 'file', filename });
  const base = { filename: 'base', format: 'raw' };
  const over = (filename: string, format: string) => ({ filename, format, 'backing-image': base });
  const answer = [
    over(json({ driver: 'throttle', file: { driver: 'raw', file: file('base') } }), 'throttle'),
    over('top', 'qcow2'),
    over(json({ driver: 'qcow2', backing: {}, file: file('detached') }), 'qcow2'),
    over(json({ driver: 'qcow2', backing: {}, file: file('/var/tmp/vl.A1B2C3') }), 'qcow2'),
  ].map((each, at) => ({ device: `d${at}`, inserted: { ro: false, image: each } }));
  const others = [{ device: 'cd', inserted: { ro: true, image: base } }, { device: 'empty' }, null];
  const places = { resolve: (name: string) => `/san/${name}`, sharedFiles: new Set([BASE.file]) };
  assert.deepEqual(parseOpenImages([...answer, ...others], places), [
    BASE,
    { ...OVERLAY, drive: 'd1', isShared: false },
    { ...OVERLAY, drive: 'd2', file: '/san/detached', format: '', isShared: false },
  ]);
});

test('a start checks the images that the VM last wrote for unknown overlays, unless disksAreCurrent was set since', () => {
  const log = new LoggedVm();
  const covered = (definition: Definition) =>
    maybeSnapshottedImages(boot(log, definition, 'a'), definition, log.machine.histories.get(VM));
  const definition = define(log, spec(BASE.file, 'shared'));
  assert.deepEqual(covered(definition), []);
  log.start('a', BASE).stop();
  assert.deepEqual(covered(definition), [BASE.file]);
  const overruling = define(log, spec(BASE.file, 'shared', { disksAreCurrent: true }));
  assert.deepEqual(covered(overruling), []);
  log.start('a', BASE).stop();
  assert.deepEqual(covered(overruling), [BASE.file]);
});
