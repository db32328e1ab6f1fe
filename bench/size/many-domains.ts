/**
 * Thousands of stopped libvirt domains. They are restored from a backup, so no libvirtd is needed.
 * The cluster's own backup is then restored into a second cluster, and must come out the same.
 */
import { createHash, randomBytes, randomUUID } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { assert } from '../../src/util/assert.ts';
import type { BenchResult } from '../document.ts';
import { sideResult } from '../harness.ts';
import { atMost, median } from '../statistics.ts';
import { type AgentLoad, Hosts, withAgentLoad } from './hosts.ts';
import type { SizeLab } from './sparse-vm.ts';

const XML_BYTES = 8 * 1024;
const LISTINGS = 5;
const LISTING_MS_MAX = 1_000;

interface Visit {
  readonly backup: string;
  readonly restoreMs: number;
  readonly backupMs: number;
  readonly listingsMs: readonly number[];
  readonly strain: AgentLoad;
}

export async function measureDomains(lab: SizeLab, count: number): Promise<BenchResult> {
  const vms = Array.from({ length: count }, (_, at) => savedDomain(`domain-${at}`));
  const content = { cluster: randomBytes(16).toString('hex'), takenAtMs: Date.now(), vms };
  const sha256 = createHash('sha256').update(JSON.stringify(content)).digest('hex');
  const first = await visit(
    lab,
    JSON.stringify({ format: 'dwcp backup 1', sha256, content }),
    count,
  );
  const visits = [first, await visit(lab, first.backup, count)];
  for (const { backup } of visits) {
    assert(
      isDeepStrictEqual(xmlsOf(JSON.parse(backup).content.vms), xmlsOf(vms)),
      'a backup has every domain unchanged',
    );
  }
  const listingsMs = visits.flatMap((each) => each.listingsMs);
  const details = [
    sideResult(
      'restore',
      'ms',
      false,
      visits.map(({ restoreMs }) => restoreMs),
    ),
    sideResult(
      'backup',
      'ms',
      false,
      visits.map(({ backupMs }) => backupMs),
    ),
  ];
  return withAgentLoad(
    { ...sideResult(`domains: ${count} of 8 KiB: a listing`, 'ms', false, listingsMs), details },
    visits.map(({ strain }) => strain),
    atMost('slowest listing, ms', LISTING_MS_MAX, Math.max(...listingsMs)),
  );
}

function visit({ qemu, onProgress }: SizeLab, text: string, count: number): Promise<Visit> {
  return Hosts.run(qemu, async (hosts) => {
    const endWatch = await hosts.watch();
    const [restoreMs] = await timed(() => hosts.a.recovery({ type: 'restore', text }));
    const listingsMs: number[] = [];
    while (listingsMs.length < LISTINGS) {
      const [ms, listed] = await timed(() => hosts.a.clusterVms());
      assert(listed.length === count, `all ${count} domains are listed`);
      listingsMs.push(ms);
    }
    const [backupMs, saved] = await timed(() => hosts.a.recovery({ type: 'backup' }));
    onProgress(
      `${count} domains: restored in ${Math.round(restoreMs)} ms, listed in ${Math.round(median(listingsMs))} ms`,
    );
    return { backup: saved.text, restoreMs, backupMs, listingsMs, strain: await endWatch() };
  });
}

async function timed<T>(work: () => Promise<T>): Promise<readonly [number, T]> {
  const startedAt = performance.now();
  const value = await work();
  return [performance.now() - startedAt, value];
}

interface SavedDomain {
  readonly vm: string;
  readonly definition: { readonly spec: { readonly xml: string }; readonly images: null };
  readonly rules: null;
}

function xmlsOf(vms: readonly SavedDomain[]): ReadonlyMap<string, string> {
  return new Map(vms.map(({ vm, definition }) => [vm, definition.spec.xml]));
}

function savedDomain(vm: string): SavedDomain {
  const uuid = randomUUID();
  const head = `<domain type='kvm'><name>${vm}</name><uuid>${uuid}</uuid><memory unit='GiB'>4</memory><vcpu>2</vcpu><os><type arch='x86_64' machine='q35'>hvm</type></os><devices>`;
  const disks = ['vda', 'vdb', 'vdc', 'vdd'].map(
    (target) =>
      `<disk type='file' device='disk'><driver name='qemu' type='qcow2'/><source file='/srv/images/${vm}-${target}.qcow2'/><target dev='${target}' bus='virtio'/></disk>`,
  );
  let xml = head + disks.join('\n');
  while (xml.length < XML_BYTES) {
    const mac = ['52', '54', ...(randomBytes(4).toString('hex').match(/../g) ?? [])].join(':');
    xml += `\n<interface type='bridge'><mac address='${mac}'/><source bridge='br0'/><model type='virtio'/></interface>`;
  }
  const place = { sharedDisks: ['/srv/images'], host: 'b', epoch: 0, isSaved: false };
  const spec = { kind: 'libvirt', uuid, xml: `${xml}</devices></domain>`, ...place };
  return { vm, definition: { spec, images: null }, rules: null };
}
