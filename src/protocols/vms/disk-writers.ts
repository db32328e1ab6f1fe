/**
 * Refuses a start while another VM writes to one of its disks. QEMU's own locks do not reach another
 * host's block devices, nor network disks. The log knows the cluster's VMs, and each host its
 * other domains.
 */

import type { LocalDomain } from '../../ports/domains.ts';
import type { WritableDisk } from '../../ports/vmm/disk-images.ts';
import type { StoredSpec } from '../../ports/vms.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError } from '../../util/errors.ts';
import { shellQuote } from '../../util/input/name.ts';
import { diskLocationOf, findConflictingDisk } from '../vmm/disks/written-disks.ts';
import { homeHostOf } from './domains/knowledge.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  type VmEffects,
  type VmInput,
  type VmRequest,
} from './procedure.ts';

/** Well below the time that the host which asked for the start waits for it. */
const FIND_WRITERS_TIMEOUT_MS = 5_000;
const DISK_IN_USE_CODE = 'ERR_DWCP_GUEST_STATE';

/** Of two VMs that start at once, the later one sees the other if it asks after its registration. */
export function diskConflictRefusal(
  vm: string,
  spec: StoredSpec,
  knowledge: HostKnowledge,
): DwcpError | null {
  const vmDisks = knowledge.disksOf(spec);
  if (vmDisks.length === 0) return null;
  const fencedHost = findFencedHost(vm, knowledge);
  for (const { vm: other, owner } of knowledge.log().list()) {
    if (other === vm || owner === fencedHost) continue;
    const disk = findConflictingDisk(
      vmDisks,
      writtenDisksOf(other, knowledge),
      owner === knowledge.self,
    );
    if (disk)
      return diskInUseError(
        vm,
        disk,
        `"${other}" on "${owner}"`,
        `dwcp vm stop ${shellQuote(other)}`,
      );
  }
  return null;
}

/** The host that a failover of this VM powers off before the boot. Its other VMs write no more. */
function findFencedHost(vm: string, knowledge: HostKnowledge): string | null {
  const entry = knowledge.log().get(vm);
  if (entry === null) return null;
  if (entry.owner !== knowledge.self) return entry.owner;
  return entry.by.type === 'claimed'
    ? (knowledge.log().histories.get(vm)?.claimedFrom ?? null)
    : null;
}

/** The owner's report knows of snapshots and hot-plugged disks, and the definition of the rest. */
function writtenDisksOf(vm: string, knowledge: HostKnowledge): readonly WritableDisk[] {
  const spec = knowledge.specOf(vm);
  const definedDisks = spec === null ? [] : knowledge.disksOf(spec);
  const history = knowledge.log().histories.get(vm);
  if (!history?.isSameRun) return definedDisks;
  const reportedDisks = history.images.flatMap(({ drive, file, host }) => {
    const place = drive === null ? null : diskLocationOf(file, host === null);
    const { isShareable = true } =
      definedDisks.find(({ location }) => location === place?.location) ?? {};
    return place === null ? [] : { ...place, isShareable };
  });
  return [...reportedDisks, ...definedDisks.filter(({ location }) => !location.startsWith('/'))];
}

const CHECK_TRANSITIONS: ProcedureTransitions<'asking'> = {
  new: ['asking', 'ended'],
  asking: ['ended'],
  ended: [],
};

/** The starting host's part. A host that is down or too old to answer cannot prevent a start. */
export class CheckDiskWriters extends Procedure<'asking', void> {
  readonly #spec: StoredSpec;

  constructor(vm: string, spec: StoredSpec, knowledge: HostKnowledge) {
    super(vm, knowledge, CHECK_TRANSITIONS);
    this.#spec = spec;
  }

  protected advance(phase: 'asking' | 'new'): VmEffects<void> {
    if (phase === 'asking') return this.succeed();
    const { vm, knowledge } = this;
    const refusal = diskConflictRefusal(vm, this.#spec, knowledge);
    if (refusal !== null) return this.fail(refusal);
    const disks = knowledge.disksOf(this.#spec);
    if (disks.length === 0 || !knowledge.domains.hasLibvirt()) return this.succeed();
    const members = disks.some(({ isShared }) => isShared) ? knowledge.log().hosts.list() : [];
    return this.enter('asking', {
      type: 'askAll',
      hosts: [...new Set([knowledge.self, ...members.map(({ host }) => host)])],
      request: { type: 'findWriters', vm, starter: knowledge.self, disks },
      fatalErrorCode: DISK_IN_USE_CODE,
      timeoutMs: FIND_WRITERS_TIMEOUT_MS,
    });
  }
}

type FindWritersRequest = Extract<VmRequest, { readonly type: 'findWriters' }>;

type FindWritersPhase = 'reading' | 'readingOwn';

const FIND_WRITERS_TRANSITIONS: ProcedureTransitions<FindWritersPhase> = {
  new: ['reading'],
  reading: ['readingOwn', 'ended'],
  readingOwn: ['ended'],
  ended: [],
};

/** Every host's part. */
export class FindLocalDiskWriters extends Procedure<FindWritersPhase, void> {
  readonly #request: FindWritersRequest;

  constructor(request: FindWritersRequest, knowledge: HostKnowledge) {
    super(request.vm, knowledge, FIND_WRITERS_TRANSITIONS);
    this.#request = request;
  }

  protected advance(phase: FindWritersPhase | 'new', input: VmInput): VmEffects<void> {
    const { vm, starter, disks } = this.#request;
    const { self, domains } = this.knowledge;
    const paths = disks.map(({ location }) => location);
    if (phase === 'new') return this.enter('reading', { type: 'readActiveDomains', paths });
    if (input.type === 'domainRead') return this.#failIfMemorySaved(input.domain);
    assert(input.type === 'activeDomainsRead', 'a read is answered with the domains');
    for (const { name, uuid, disks: domainDisks } of input.domains) {
      const disk = findConflictingDisk(disks, domainDisks, starter === self);
      if (disk === undefined || uuid === domains.get(vm)?.spec.uuid) continue;
      const writer = `the domain "${name}" (${uuid}) on "${self}"`;
      return this.fail(diskInUseError(vm, disk, writer, `virsh shutdown ${uuid}`));
    }
    const mayHaveSavedMemory = starter !== self && this.#mayHaveLastRunHere();
    return mayHaveSavedMemory ? this.enter('readingOwn', { type: 'readDomain' }) : this.succeed();
  }

  #mayHaveLastRunHere(): boolean {
    const { self, domains, log } = this.knowledge;
    const [spec, history] = [domains.get(this.vm)?.spec, log().histories.get(this.vm)];
    if (spec === undefined) return false;
    const hasOwnedSinceDefinition = history?.lastOwner === self && history.lastEpoch > spec.epoch;
    return hasOwnedSinceDefinition || homeHostOf(spec, history) === self;
  }

  /** Saved memory holds writes that the disks lack, and the log may not have heard of it yet. */
  #failIfMemorySaved(local: LocalDomain | null): VmEffects<void> {
    const { vm, knowledge } = this;
    if (!local?.isSaved || local.uuid !== knowledge.domains.get(vm)?.spec.uuid)
      return this.succeed();
    const what = `"${vm}" has its saved memory on "${knowledge.self}"`;
    return this.fail(new DwcpError(DISK_IN_USE_CODE, what, { hint: 'Start it there.' }));
  }
}

function diskInUseError(
  vm: string,
  { location }: WritableDisk,
  writer: string,
  stopCommand: string,
): DwcpError {
  return new DwcpError(
    DISK_IN_USE_CODE,
    `cannot start "${vm}": ${writer} writes to its disk ${location}`,
    {
      hint: `Two writers would corrupt the disk. Give one of them another disk, or first run on that host: ${stopCommand}`,
    },
  );
}
