import assert from 'node:assert/strict';
import { test } from 'node:test';
import { IncomingRamAllocator } from '../../../src/hypervisors/libvirt/direct/incoming.ts';
import {
  hasKsmMergedPages,
  hasTransparentHugePages,
} from '../../../src/hypervisors/libvirt/real/ram.ts';
import type { GuestDescription } from '../../../src/ports/hypervisor.ts';
import type { DomainLaunch, RamParameters } from '../../../src/ports/libvirt/launch-data.ts';
import type { DestinationRamOffer } from '../../../src/ports/libvirt/memory.ts';
import type { XmlElement } from '../../../src/ports/libvirt/xml.ts';
import { chooseArrivalRam } from '../../../src/protocols/libvirt/direct/arrival-ram.ts';
import { usesBackingDirectory } from '../../../src/protocols/libvirt/direct/backing.ts';
import { parseXml } from '../../../src/protocols/libvirt/xml.ts';
import { call } from '../../../src/util/steps.ts';

const GIB = 2 ** 30;
const SHARED = "<memoryBacking><source type='file'/><access mode='shared'/></memoryBacking>";
const tmpfs = (freeBytes: number | null) => ({ directory: { path: '/ram', freeBytes } });
const OFFER: DestinationRamOffer = {
  sharedRamSetting: null,
  hasTransparentHugePages: false,
  directUnderKvm: true,
  canTrackWrites: true,
  freeMemoryBytes: 8 * GIB,
  ...tmpfs(GIB),
};

const PRIVATE_RAM: RamParameters = {
  ramLayout: null,
  gainsSharedRam: false,
  declinesSharedRam: false,
  isMerged: false,
  isNesting: false,
};

type Case = Partial<DestinationRamOffer & RamParameters & Record<'live' | 'definition', string>>;

function domain(body = ''): XmlElement {
  return parseXml(`<domain type='kvm'><memory>${GIB / 1024}</memory>${body}</domain>`);
}

function outcome(given: Case): string {
  const { liveDomain, sharedRamChange, reason } = chooseArrivalRam({
    liveDomain: domain(given.live),
    definition: domain(given.definition),
    source: { ...PRIVATE_RAM, ...given },
    destination: { ...OFFER, ...given },
  });
  assert.equal(usesBackingDirectory(liveDomain), reason === null);
  return reason ?? sharedRamChange;
}

const GAINED: Case = { live: SHARED, ramLayout: 'pc.ram' };
const NEITHER_GAINS_NOR_KEEPS: readonly (readonly [Case, RegExp])[] = [
  [{ declinesSharedRam: true }, /--no-shared-ram/],
  [{ sharedRamSetting: false }, /libvirt.sharedRam/],
  [{ directUnderKvm: false }, /directUnderKvm/],
  [{ isNesting: true }, /nested/],
  [tmpfs(null), /no tmpfs at \/ram/],
  [tmpfs(GIB - 1), /tmpfs has/],
];

test('a domain that would lose its huge pages gets shared RAM only on request, and then keeps it', () => {
  const host = { hasTransparentHugePages: true };
  assert.match(outcome(host), /keeps its huge pages.*--shared-ram/);
  assert.equal(outcome({ ...host, gainsSharedRam: true }), 'gains');
  assert.equal(outcome({ ...host, sharedRamSetting: true }), 'gains');
  assert.equal(outcome({ ...host, ...GAINED }), 'keeps');
});

test('a kernel has transparent huge pages if any of their sizes is turned on', () => {
  const has = (general: string | null, ofSize: string | null): boolean =>
    hasTransparentHugePages({
      listDirectory: () => (ofSize === null ? [] : ['hugepages-2048kB']),
      readText: (path) => (path.includes('2048kB') ? ofSize : general),
    });
  assert.equal(has('always [madvise] never', null), true);
  assert.equal(has('always madvise [never]', '[always] inherit madvise never'), true);
  assert.equal(has('always madvise [never]', 'always [inherit] madvise never'), false);
  assert.equal(has(null, null), false);
});

test('a domain that has no huge pages to lose is given shared RAM, and each exception reports its reason', () => {
  assert.equal(outcome({}), 'gains');
  for (const [given, reason] of [
    ...NEITHER_GAINS_NOR_KEEPS,
    [{ live: '<memoryBacking><hugepages/></memoryBacking>' }, /XML chooses/],
    [{ definition: "<memoryBacking><source type='anonymous'/></memoryBacking>" }, /XML chooses/],
    [{ live: "<devices><memory model='dimm' access='private'/></devices>" }, /XML chooses/],
    [{ live: "<devices><hostdev type='pci'/></devices>" }, /bypassing QEMU/],
    [{ live: '<devices><shmem/></devices>' }, /shmem/],
    [{ isMerged: true }, /KSM/],
    [{ canTrackWrites: false }, /Linux 6.7/],
    [{ freeMemoryBytes: GIB - 1 }, /memory has/],
  ] as const) {
    assert.match(outcome(given), reason);
  }
});

test('shared RAM that was added to a domain is dropped if it would make the migration fail', () => {
  assert.equal(outcome({ ...GAINED, canTrackWrites: false }), 'keeps');
  for (const [given, reason] of NEITHER_GAINS_NOR_KEEPS)
    assert.match(outcome({ ...GAINED, ...given }), reason);
});

test('shared RAM that the operator, the XML or a device demands is never dropped', () => {
  const virtiofs = "<devices><filesystem><driver type='virtiofs'/></filesystem></devices>";
  for (const [demand, change] of [
    [{ gainsSharedRam: true }, 'gains'],
    [{ ...GAINED, definition: SHARED }, 'own'],
    [{ live: SHARED + virtiofs }, 'keeps'],
  ] as const) {
    assert.equal(outcome({ ...demand, sharedRamSetting: false, isMerged: true }), change);
    assert.throws(() => outcome({ ...demand, ...tmpfs(1) }), { code: 'ERR_DWCP_NO_ROOM' });
  }
});

test('the RAM of an incoming domain whose QEMU is starting counts against free space exactly once', () => {
  let createdBytes = 0;
  const arrivals = new IncomingRamAllocator({
    findQemu: (name) => (name === 'one' ? { pid: 1, startTicks: 1 } : null),
    ram: {
      find: () => ({ layout: '', sizeBytes: createdBytes }),
      offer: () => ({ ...OFFER, ...tmpfs(2 * GIB - createdBytes) }),
    },
  });
  const admitted = { liveDomain: domain(), definition: domain() };
  const described = (name: string): GuestDescription<DomainLaunch> => ({
    kind: 'libvirt',
    name,
    memoryBytes: GIB,
    pageBytes: 4096,
    machine: {},
    launch: PRIVATE_RAM as DomainLaunch,
  });
  const starting = (name: string) =>
    arrivals.withReservedRam(admitted, described(name), () => call(() => {}));
  const next = (): string => arrivals.choose(admitted, described('next')).sharedRamChange;
  const [one, two] = [starting('one'), starting('two')];
  one.next();
  two.next();
  assert.equal(next(), 'none');
  assert.throws(() => two.throw(new Error('QEMU did not start')));
  assert.equal(next(), 'gains');
  createdBytes = GIB;
  assert.equal(next(), 'gains');
});

test('the host-wide KSM count is used only if the kernel reports none for the process', () => {
  const merged = (files: Record<string, string>): boolean =>
    hasKsmMergedPages(1, (path) => files[path.replace(/.*\//, '')] ?? '');
  assert.equal(merged({}), false);
  assert.equal(merged({ pages_sharing: '9\n' }), true);
  assert.equal(merged({ pages_sharing: '9\n', ksm_merging_pages: '0\n' }), false);
  assert.equal(merged({ ksm_merging_pages: '2\n' }), true);
  assert.equal(merged({ ksm_merging_pages: '0\n', ksm_stat: 'ksm_zero_pages 7\n' }), true);
});
