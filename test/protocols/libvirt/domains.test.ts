import assert from 'node:assert/strict';
import { test } from 'node:test';
import { knownStateOf, requiredStateOf } from '../../../src/actors/definitions/domain-contents.ts';
import {
  DomainRemovals,
  type RemovalDependencies,
} from '../../../src/actors/vms/domains/removals.ts';
import type {
  DepartedDomain,
  DomainOptions,
  DomainSpec,
  LocalDomain,
} from '../../../src/ports/domains.ts';
import type { VmHistory } from '../../../src/ports/ownership/history.ts';
import {
  unsharedWritableFiles,
  withPersistentTpmXml,
} from '../../../src/protocols/libvirt/definition.ts';
import { Define } from '../../../src/protocols/vms/define.ts';
import { AdmitDomainStart } from '../../../src/protocols/vms/domains/admit.ts';
import { AdoptDomain } from '../../../src/protocols/vms/domains/adopt.ts';
import { refusalToBoot } from '../../../src/protocols/vms/domains/boot.ts';
import { GuardDomain } from '../../../src/protocols/vms/domains/guard.ts';
import type { DomainKnowledge } from '../../../src/protocols/vms/domains/knowledge.ts';
import { homeHostOf } from '../../../src/protocols/vms/domains/knowledge.ts';
import { ReconcileDomain } from '../../../src/protocols/vms/domains/reconcile.ts';
import { ReleaseDomain } from '../../../src/protocols/vms/domains/release.ts';
import { RefuseSavedMemory } from '../../../src/protocols/vms/domains/saved-memory.ts';
import type { VmInput } from '../../../src/protocols/vms/procedure.ts';
import { DwcpError, succeeded } from '../../../src/util/errors.ts';
import { BEGIN, DONE, Scene, steps, surveyed } from '../vms/scene.ts';

const uuid = '11111111-2222-4333-8444-555555555555';
const disk = (file: string, more = ''): string => `<disk><source file='${file}'/>${more}</disk>`;
const xmlOf = (devices: string): string => `<domain><devices>${devices}</devices></domain>`;
const xml = xmlOf(disk('/nfs/d.img'));
const TPM = "<tpm><backend type='emulator'/></tpm>";
const SPEC: DomainSpec = {
  kind: 'libvirt',
  uuid,
  xml,
  sharedDisks: ['/nfs'],
  host: 'a',
  epoch: 0,
  isSaved: false,
  isInstalled: true,
};
const HISTORY: VmHistory = {
  lastEpoch: 2,
  lastOwner: 'b',
  migratedFrom: null,
  claimedFrom: null,
  ranEpoch: 2,
  copyingMigration: null,
  images: [],
  isSameRun: true,
  unreportedOn: null,
  revision: 5,
};

function read(domain: Partial<LocalDomain> = {}): VmInput {
  const plain = {
    uuid,
    xml,
    isActive: false,
    autostart: false,
    isSaved: false,
    snapshots: succeeded(undefined),
  };
  return { type: 'domainRead', domain: { ...plain, ...domain } };
}

/** The log has the domain `d`, which last ran on `home`. */
function sceneOf(home: string, owner?: string): Scene {
  const scene = new Scene();
  scene.domains.set('d', { spec: { ...SPEC, host: home }, autostart: false });
  if (owner !== undefined) scene.log.apply({ type: 'register', vm: 'd', host: owner });
  return scene;
}

function asked(scene: Scene, migrationId: string | null = null, name = 'd'): AdmitDomainStart {
  return new AdmitDomainStart({ name, uuid, migrationId }, scene.known);
}

test('the libvirt hook refuses a start on a non-owner host, or with a stale definition, and follows a rename on the home', () => {
  const refused = ['catchUp', 'ERR_DWCP_NOT_OWNER'];
  assert.deepEqual(steps(asked(sceneOf('a', 'b')), BEGIN, DONE), refused);
  assert.deepEqual(steps(asked(sceneOf('b')), BEGIN, DONE), refused);
  assert.deepEqual(steps(asked(sceneOf('b', 'a')), BEGIN, DONE), refused);
  assert.deepEqual(steps(asked(sceneOf('b'), null, 'renamed'), BEGIN, DONE), refused);
  assert.equal(steps(asked(sceneOf('a'), null, 'renamed'), BEGIN, DONE)[1], 'renameDomain');
});

test('a prepared destination allows the expected incoming migration, but no other start of the domain', () => {
  const scene = sceneOf('b', 'b');
  const epoch = scene.log.get('d')?.epoch ?? 0;
  scene.log.apply({ type: 'prepare', vm: 'd', epoch, migrationId: 'm', from: 'b', to: 'a' });
  assert.deepEqual(steps(asked(scene, 'm'), BEGIN), ['ok']);
  for (const other of [null, 'earlier']) {
    assert.equal(steps(asked(scene, other), BEGIN, DONE)[1], 'ERR_DWCP_NOT_OWNER');
  }
});

test('virsh start of a stopped domain first registers its owner, once its previous process has exited', () => {
  const scene = sceneOf('a');
  assert.deepEqual(steps(asked(scene), BEGIN, DONE, DONE), ['catchUp', 'expectDomain', 'ok']);
  scene.processes = ['d'];
  const admit = asked(scene);
  const changed = { type: 'logChanged' } as const;
  assert.deepEqual(steps(admit, BEGIN, DONE, changed), ['catchUp', 'watchLog', '']);
  scene.processes = [];
  assert.deepEqual(steps(admit, changed, changed, DONE), ['expectDomain', '', 'ok']);
});

test('the hook lets an unmanaged domain start, unless another host is adopting it', () => {
  const scene = new Scene();
  assert.equal(steps(asked(scene), BEGIN, DONE)[1], 'ok');
  scene.adopter = 'b';
  assert.equal(steps(asked(scene), BEGIN, DONE)[1], 'ERR_DWCP_NOT_OWNER');
});

test('adopting a running domain blocks its start on every host, then registers it, then stores its definition', () => {
  const scene = new Scene();
  for (const host of ['a', 'b']) scene.log.apply({ type: 'join', host });
  const known = { ...scene.known, isDefined: () => false };
  const adopt = (...rest: VmInput[]) =>
    steps(new AdoptDomain({ name: 'd' }, known), BEGIN, DONE, read(), ...rest).slice(3);
  const active = read({ isActive: true });
  assert.deepEqual(adopt(surveyed({ a: [], b: [] }), DONE, active, DONE, DONE, DONE), [
    'guard a,b',
    'readDomain',
    'findOtherWriters',
    'attachDomain',
    'putDomain',
    'ok',
  ]);
  assert.deepEqual(adopt(surveyed({ a: [] })), ['ERR_DWCP_PEER_UNREACHABLE']);
  for (const copy of [{ isActive: true }, { isSaved: true }]) {
    const guard = () => new GuardDomain({ type: 'guard', vm: 'd', uuid, adopter: 'b' }, known);
    assert.deepEqual(steps(guard(), BEGIN, read(copy)), ['readDomain', 'ERR_DWCP_GUEST_STATE']);
    assert.equal(steps(guard(), BEGIN, read(), DONE, read(copy))[3], 'ERR_DWCP_GUEST_STATE');
  }
});

test('an adoption is refused while another host has a copy of the domain that may be the current one', () => {
  const scene = new Scene();
  const known = { ...scene.known, isDefined: () => false };
  const answer = (options: Partial<DomainOptions>, here: VmInput, there: VmInput) => {
    const adopt = new AdoptDomain({ name: 'd', sharedDisks: ['/nfs'], ...options }, known);
    steps(adopt, BEGIN, DONE, here);
    const [asked] = adopt.step(surveyed({ a: [], b: [] }));
    assert.ok(asked?.type === 'askAll' && asked.request.type === 'guard');
    const guard = new GuardDomain(asked.request, { ...known, self: 'b' });
    const first = steps(guard, BEGIN, there)[1];
    return first === 'guardDomain' ? steps(guard, DONE, there)[1] : first;
  };
  const [refused, edited, local] = ['ERR_DWCP_GUEST_STATE', xmlOf(TPM), { sharedDisks: [] }];
  assert.equal(answer({}, read(), read()), 'ok');
  assert.equal(answer({}, read(), read({ xml: edited })), refused);
  assert.equal(answer({}, read({ isActive: true }), read({ xml: edited })), refused);
  assert.equal(answer({}, read(), read({ xml: edited, uuid: 'another' })), 'ok');
  assert.equal(answer(local, read(), read()), refused);
  assert.equal(answer(local, read({ isActive: true }), read()), 'ok');
  assert.equal(answer({ ...local, disksAreCurrent: true }, read(), read({ xml: edited })), 'ok');
});

test("a leftover local definition replaces the cluster's only if the operator asks for it", () => {
  const last = (disksAreCurrent: boolean) =>
    steps(
      new AdoptDomain({ name: 'd', disksAreCurrent }, sceneOf('b').known),
      BEGIN,
      DONE,
      read(),
    )[2];
  assert.deepEqual([last(false), last(true)], ['ERR_DWCP_GUEST_STATE', 'putDomain']);
});

test("a domain that is defined and adopted again on another host keeps the log's snapshots", () => {
  const scene = sceneOf('b');
  scene.domains.set('d', { spec: { ...SPEC, host: 'b', snapshots: 'packed' }, autostart: false });
  const adopt = new AdoptDomain({ name: 'd', disksAreCurrent: true }, scene.known);
  steps(adopt, BEGIN, DONE);
  const [put] = adopt.step(read());
  assert.ok(put?.type === 'putDomain');
  assert.deepEqual([put.domain.spec.snapshots, put.domain.spec.isInstalled], ['packed', undefined]);
});

test('the old name of a domain is not given away in the middle of its rename', () => {
  const scene = new Scene();
  scene.domains.set('d', { spec: { ...SPEC, isDeleted: true, renamedTo: 'e' }, autostart: false });
  const removals = new DomainRemovals({ knowledge: () => scene.known } as RemovalDependencies);
  assert.throws(() => removals.forgetDeleted('d').next(), /followed its rename to "e"/);
});

test('releasing a running domain removes its definition before its ownership record', () => {
  const scene = sceneOf('a', 'a');
  scene.processes = ['d'];
  const release = steps(new ReleaseDomain('d', scene.known), BEGIN, DONE, DONE, DONE, DONE, DONE);
  assert.equal(release.join(), 'catchUp,installDomain,exemptDomain,putDefinition,releaseGuest,ok');
  assert.equal(steps(new Define('d', null, scene.known), BEGIN, DONE)[1], 'ERR_DWCP_GUEST_STATE');
});

test('releasing a domain is retried once if a concurrent update changes its definition', () => {
  const lost: VmInput = { type: 'failed', error: new DwcpError('ERR_DWCP_USAGE', 'overtaken') };
  const release = steps(
    new ReleaseDomain('d', sceneOf('a', 'a').known),
    BEGIN,
    DONE,
    DONE,
    DONE,
    lost,
    DONE,
    lost,
  );
  assert.deepEqual(release.slice(4), ['catchUp', 'putDefinition', 'ERR_DWCP_USAGE']);
});

test("undefining a domain is retried after its home's report, but spares a new domain of that name", () => {
  const conflict: VmInput = { type: 'failed', error: new DwcpError('ERR_DWCP_USAGE', 'not saved') };
  const afterConflict = (newUuid: string) => {
    const scene = sceneOf('a');
    const undefine = new Define('d', null, scene.known);
    assert.equal(steps(undefine, BEGIN, DONE, DONE, DONE).at(-1), 'putDefinition');
    scene.domains.set('d', { spec: { ...SPEC, uuid: newUuid, isDeleted: true }, autostart: false });
    return steps(undefine, conflict)[0];
  };
  assert.deepEqual([afterConflict(uuid), afterConflict('another')], ['catchUp', 'ERR_DWCP_USAGE']);
});

test('releasing a claimed domain defines it in libvirt first, and leaves no owner', () => {
  const release = new ReleaseDomain('d', sceneOf('b', 'a').known);
  const all = steps(release, BEGIN, DONE, DONE, DONE, DONE, DONE);
  assert.equal(all.join(), 'catchUp,installDomain,exemptDomain,putDefinition,unregister,ok');
});

test('releasing a domain that awaits confirmation turns its autostart off', () => {
  const scene = sceneOf('a');
  scene.log.documents.overwrite('vm/d', JSON.stringify({ unconfirmed: 'restored' }));
  assert.equal(steps(new ReleaseDomain('d', scene.known), BEGIN, DONE, DONE)[2], 'setAutostart');
});

test("a running domain's local list of shared disks is corrected from the log, except after an unconfirmed restore", () => {
  const scene = sceneOf('a', 'a');
  scene.processes = ['d'];
  const fix = (recordedSharedDisks?: readonly string[]): string | undefined => {
    const local = read({ isActive: true, recordedSharedDisks });
    const all = steps(new ReconcileDomain('d', scene.known), BEGIN, local);
    if (all[1] !== 'catchUp') return all[1];
    return steps(new ReconcileDomain('d', scene.known), BEGIN, local, DONE, local)[3];
  };
  assert.equal(fix([]), 'recordSharedDisks');
  assert.equal(fix(['/nfs', '/withdrawn']), 'recordSharedDisks');
  assert.equal(fix(['/nfs']), 'ok');
  assert.equal(fix(undefined), 'ok');
  scene.log.documents.overwrite('vm/d', JSON.stringify({ unconfirmed: 'restored' }));
  assert.equal(fix([]), 'ok');
});

test("the log learns of a domain's NVRAM and TPM state from its home", () => {
  const scene = sceneOf('a');
  const firmwareState = ['/nfs/vars'];
  const local = read({ firmwareState });
  const reconcile = () => new ReconcileDomain('d', scene.known);
  assert.equal(steps(reconcile(), BEGIN, local, DONE, local)[3], 'putDomain');
  scene.domains.set('d', { spec: { ...SPEC, firmwareState }, autostart: false });
  assert.equal(steps(reconcile(), BEGIN, local)[1], 'ok');
});

test('a domain whose firmware libvirt chooses at each start has its NVRAM on one host', () => {
  const refusalWith = (os: string) => {
    const xml = `<domain><name>d</name><os firmware='efi'>${os}</os></domain>`;
    return refusalToBoot('d', { ...SPEC, xml }, 'c', HISTORY)?.message;
  };
  assert.match(refusalWith('') ?? '', /\/var\/lib\/libvirt\/qemu\/nvram\/d_VARS.fd on "b"/);
  for (const os of [
    '<nvram>/nfs/vars</nvram>',
    "<loader stateless='yes'/>",
    '<loader>/rom</loader>',
  ])
    assert.equal(refusalWith(os), undefined);
});

test('a domain that has run since the log last heard of it needs all its NVRAM and TPM state, and a new one needs none', () => {
  const spec = { ...SPEC, xml: xmlOf(TPM) };
  const all = [`/var/lib/libvirt/swtpm/${uuid}`];
  assert.deepEqual(requiredStateOf(spec, HISTORY), all);
  assert.deepEqual(requiredStateOf({ ...spec, firmwareState: [], epoch: 1 }, HISTORY), all);
  assert.deepEqual(requiredStateOf(spec, { ...HISTORY, ranEpoch: 0 }), []);
  assert.deepEqual(requiredStateOf({ ...spec, firmwareState: [], epoch: 2 }, HISTORY), []);
});

test('the state that a boot has made stays required if it is lost before the first look', () => {
  const spec = { ...SPEC, xml: xmlOf(TPM), firmwareState: [], epoch: 1 };
  const booted = { ...HISTORY, migratedFrom: null, lastEpoch: 2, ranEpoch: 2 };
  assert.deepEqual(knownStateOf(spec, booted), [`/var/lib/libvirt/swtpm/${uuid}`]);
  assert.deepEqual(knownStateOf(spec, { ...booted, migratedFrom: 'b' }), []);
  assert.deepEqual(knownStateOf(spec, { ...booted, lastEpoch: 3 }), []);
});

test('a domain that libvirt lists as active after its QEMU has exited is not registered again', () => {
  const { known } = sceneOf('a');
  const domains = { ...known.domains, mayHaveQemu: () => false };
  const reconcile = new ReconcileDomain('d', { ...known, domains });
  const exited = read({ isActive: true });
  assert.deepEqual(steps(reconcile, BEGIN, exited), ['readDomain', 'ok']);
});

test('an abandoned start is unregistered only if libvirt was found to have no QEMU for it since', () => {
  const isUnregistered = (local: VmInput, changes: Partial<DomainKnowledge> = {}): boolean => {
    const { known } = sceneOf('a', 'a');
    const abandoned = { abandonedLaunchEpoch: () => 1, mayHaveQemu: () => false };
    const domains = { ...known.domains, ...abandoned, ...changes };
    const reconcile = new ReconcileDomain('d', { ...known, domains });
    if (steps(reconcile, BEGIN, local).at(-1) !== 'catchUp') return false;
    return steps(reconcile, DONE, local).includes('unregister');
  };
  assert.ok(isUnregistered(read()));
  assert.ok(isUnregistered({ type: 'domainRead', domain: null }));
  assert.ok(!isUnregistered(read({ isActive: true })));
  assert.ok(!isUnregistered(read(), { mayHaveQemu: () => true }));
  assert.ok(!isUnregistered(read(), { hasLibvirt: () => false }));
  let epoch = 0;
  assert.ok(!isUnregistered(read(), { abandonedLaunchEpoch: () => ++epoch }));
});

test("libvirt's definitions are reconciled with the log only after the host has caught up with the log", () => {
  const fix = (scene: Scene, local: VmInput): string | undefined => {
    const all = steps(new ReconcileDomain('d', scene.known), BEGIN, local, DONE, local);
    assert.deepEqual(all.slice(0, 3), ['readDomain', 'catchUp', 'readDomain']);
    return all[3];
  };
  assert.equal(steps(new ReconcileDomain('d', sceneOf('a').known), BEGIN, read())[1], 'ok');
  assert.equal(fix(sceneOf('a'), read({ xml: xmlOf('') })), 'putDomain');
  assert.equal(fix(sceneOf('a'), read({ autostart: true })), 'putDomain');
  assert.equal(fix(sceneOf('a'), read({ xml: xmlOf(TPM) })), 'defineDomain');
  assert.equal(fix(sceneOf('a', 'a'), read({ isActive: true })), 'attachDomain');
  assert.equal(fix(sceneOf('b', 'b'), read({ xml: xmlOf('') })), 'undefineDomain');
  assert.equal(fix(sceneOf('b', 'b'), read({ isActive: true })), 'ERR_DWCP_NOT_OWNER');
});

test("the host taken to have a domain's current XML and local files changes with a run or migration, not with a claim", () => {
  const spec = { ...SPEC, epoch: 1 };
  assert.equal(homeHostOf(spec, HISTORY), 'b');
  assert.equal(homeHostOf(spec, { ...HISTORY, ranEpoch: 1, migratedFrom: 'a' }), 'b');
  assert.equal(homeHostOf(spec, { ...HISTORY, ranEpoch: 1 }), 'a');
  assert.equal(homeHostOf(spec, { ...HISTORY, lastEpoch: 3, lastOwner: 'c' }), null);
  const disk = { drive: 'vda', file: '/d', format: 'raw', host: 'b', formerFiles: [], movedAt: 0 };
  const claimed = { ...HISTORY, lastEpoch: 3, lastOwner: 'c', images: [disk] };
  assert.equal(homeHostOf(spec, claimed), 'b');
  assert.equal(homeHostOf(spec, { ...claimed, unreportedOn: 'd' }), null);
});

test('a domain does not boot without its local files, or from the backing image of a snapshot', () => {
  const why = (spec: Partial<DomainSpec>, history = HISTORY): string | undefined =>
    refusalToBoot('d', { ...SPEC, ...spec }, 'c', history)?.message;
  assert.equal(why({}), undefined);
  assert.match(why({ xml: xmlOf(TPM) }) ?? '', /swtpm.* on "b", not on "c"/);
  assert.match(why({ isSaved: true }) ?? '', /saved memory/);
  const image = { drive: 'vda', file: '/nfs/top', format: 'qcow2', host: null, movedAt: 5 };
  const snapshotted = { ...HISTORY, images: [{ ...image, formerFiles: ['/nfs/d.img'] }] };
  assert.match(why({}, snapshotted) ?? '', /last wrote to \/nfs\/top/);
  assert.equal(why({ xml: xmlOf(disk('/nfs/top')) }, snapshotted), undefined);
  assert.equal(why({ currentAt: 5 }, snapshotted), undefined);
});

test('only files below a shared directory count as shared, and TPM state is made persistent', () => {
  const devices = disk('/nfs/a') + disk('/nfs2/b') + disk('/iso', '<readonly/>');
  assert.deepEqual(unsharedWritableFiles({ ...SPEC, xml: xmlOf(devices) }), ['/nfs2/b']);
  assert.match(withPersistentTpmXml(xmlOf(TPM)), /persistent_state='yes'/);
  assert.equal(withPersistentTpmXml(xml), xml);
});

test('a missing domain counts as deleted or renamed only on a home that has had it', () => {
  const missing: VmInput = { type: 'domainRead', domain: null };
  const fix = (
    { known }: Scene,
    name: string | null,
    local: VmInput = missing,
    hasLibvirt = true,
  ) => {
    const domains = { ...known.domains, hasLibvirt: () => hasLibvirt };
    const core = new ReconcileDomain('d', { ...known, domains });
    if (steps(core, BEGIN, local)[1] === 'ok') return 'nothing';
    return steps(core, DONE, local, { type: 'domainFound', name })[2];
  };
  assert.equal(fix(sceneOf('a'), null), 'markDomainDeleted');
  assert.equal(fix(sceneOf('a'), null, read({ uuid: 'another' })), 'markDomainDeleted');
  assert.equal(fix(sceneOf('a'), 'e'), 'renameDomain');
  assert.equal(fix(sceneOf('a'), 'd'), 'ok');
  assert.equal(fix(sceneOf('a'), null, missing, false), 'nothing');
  assert.equal(fix(sceneOf('b'), null), 'nothing');
  assert.equal(fix(sceneOf('b', 'a'), null), 'nothing');
  assert.equal(fix(sceneOf('a', 'b'), null), 'nothing');
  const restored = sceneOf('a');
  restored.domains.set('d', { spec: { ...SPEC, isInstalled: undefined }, autostart: false });
  assert.equal(fix(restored, null), 'nothing');
});

test("libvirt's autostart counts only once libvirt has got the log's", () => {
  const scene = sceneOf('a');
  const fix = (isInstalled: true | undefined) => {
    scene.domains.set('d', { spec: { ...SPEC, isInstalled }, autostart: true });
    return steps(new ReconcileDomain('d', scene.known), BEGIN, read(), DONE, read())[3];
  };
  assert.deepEqual([fix(undefined), fix(true)], ['installDomain', 'putDomain']);
});

test('an adoption goes by the list that a host made at its shutdown', () => {
  const scene = new Scene();
  for (const host of ['a', 'b']) scene.log.apply({ type: 'join', host });
  const known = { ...scene.known, isDefined: () => false };
  const adopt = (other: Partial<DepartedDomain>, sharedDisks = ['/nfs']) => {
    scene.departures.set('b', [{ name: 'e', uuid: 'another', disks: [], ...other }]);
    const core = new AdoptDomain({ name: 'd', sharedDisks }, known);
    return steps(core, BEGIN, DONE, read(), surveyed({ a: [] }))[3];
  };
  assert.equal(adopt({}), 'guard a');
  assert.equal(adopt({ disks: ['/nfs/d.img'] }, []), 'guard a');
  for (const other of [{ name: 'd' }, { uuid }, { disks: ['/nfs/d.img'] }])
    assert.equal(adopt(other), 'ERR_DWCP_PEER_UNREACHABLE');
});

test("recording a domain's saved memory in the log is retried after a write conflict", () => {
  const saved = read({ isSaved: true });
  const lost: VmInput = { type: 'failed', error: new DwcpError('ERR_DWCP_USAGE', 'not saved') };
  const all = steps(
    new ReconcileDomain('d', sceneOf('a').known),
    BEGIN,
    saved,
    DONE,
    saved,
    lost,
    saved,
  );
  assert.deepEqual(all.slice(3), ['putDomain', 'readDomain', 'putDomain']);
});

test('saved memory that is not in the log prevents a start on another host, unless it is stale', () => {
  const asks = (home: string) => new RefuseSavedMemory('d', sceneOf(home).known);
  assert.equal(steps(asks('a'), BEGIN, read({ isSaved: true }))[1], 'ERR_DWCP_GUEST_STATE');
  assert.equal(steps(asks('a'), BEGIN, read())[1], 'ok');
  assert.equal(steps(asks('b'), BEGIN)[0], 'ok');
});

test('virsh start proceeds despite a conflicting earlier write of the definition', (t) => {
  const scene = sceneOf('a');
  t.mock.method(scene.log.histories, 'get', () => ({ ...HISTORY, lastOwner: 'a' }));
  const admit = asked(scene);
  assert.equal(steps(admit, BEGIN, DONE)[1], 'putDomain');
  scene.domains.set('d', { spec: { ...SPEC, epoch: HISTORY.lastEpoch }, autostart: false });
  const lost: VmInput = { type: 'failed', error: new DwcpError('ERR_DWCP_USAGE', 'not saved') };
  assert.deepEqual(steps(admit, lost, DONE), ['expectDomain', 'ok']);
});
