/**
 * Refuses a start while another VM writes to one of its disks. QEMU's own locks do not reach another
 * host's block devices, nor network disks. The log knows the cluster's VMs, and each host its
 * other domains.
 */

import type { LocalDomain } from '../../ports/domains.ts';
import type { WrittenDisk } from '../../ports/vmm/disk-images.ts';
import type { StoredSpec } from '../../ports/vms.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError } from '../../util/errors.ts';
import { shellQuote } from '../../util/input/name.ts';
import { contestedDisk, placeOf } from '../vmm/disks/written-disks.ts';
import { homeOf } from './domains/knowledge.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  type VmEffects,
  type VmInput,
  type VmRequest,
} from './procedure.ts';

/** Well below the time that the host which asked for the start waits for it. */
const ANSWER_WITHIN_MS = 5_000;
const IN_USE = 'ERR_DWCP_GUEST_STATE';

/** Of two VMs that start at once, the later one sees the other if it asks after its registration. */
export function refusalOfLoggedWriter(
  vm: string,
  spec: StoredSpec,
  known: HostKnowledge,
): DwcpError | null {
  const own = known.disksOf(spec);
  if (own.length === 0) return null;
  const fenced = fencedFor(vm, known);
  for (const { vm: other, owner } of known.log().list()) {
    if (other === vm || owner === fenced) continue;
    const disk = contestedDisk(own, openDisks(other, known), owner === known.self);
    if (disk)
      return inUse(vm, disk, `"${other}" on "${owner}"`, `dwcp vm stop ${shellQuote(other)}`);
  }
  return null;
}

/** The host that a failover of this VM powers off before the boot. Its other VMs write no more. */
function fencedFor(vm: string, known: HostKnowledge): string | null {
  const entry = known.log().get(vm);
  if (entry === null) return null;
  if (entry.owner !== known.self) return entry.owner;
  return entry.by.type === 'claimed' ? (known.log().histories.get(vm)?.claimedFrom ?? null) : null;
}

/** The owner's report knows of snapshots and hot-plugged disks, and the definition of the rest. */
function openDisks(vm: string, known: HostKnowledge): readonly WrittenDisk[] {
  const spec = known.specOf(vm);
  const defined = spec === null ? [] : known.disksOf(spec);
  const history = known.log().histories.get(vm);
  if (!history?.isSameRun) return defined;
  const reported = history.images.flatMap(({ drive, file, host }) => {
    const place = drive === null ? null : placeOf(file, host === null);
    const { isShareable = true } =
      defined.find(({ location }) => location === place?.location) ?? {};
    return place === null ? [] : { ...place, isShareable };
  });
  return [...reported, ...defined.filter(({ location }) => !location.startsWith('/'))];
}

const CHECK: ProcedureTransitions<'asking'> = {
  new: ['asking', 'ended'],
  asking: ['ended'],
  ended: [],
};

/** The starting host's part. A host that is down or too old to answer cannot prevent a start. */
export class CheckWriters extends Procedure<'asking', void> {
  readonly #spec: StoredSpec;

  constructor(vm: string, spec: StoredSpec, known: HostKnowledge) {
    super(vm, known, CHECK);
    this.#spec = spec;
  }

  protected advance(phase: 'asking' | 'new'): VmEffects<void> {
    if (phase === 'asking') return this.succeed();
    const { vm, known } = this;
    const refusal = refusalOfLoggedWriter(vm, this.#spec, known);
    if (refusal !== null) return this.fail(refusal);
    const disks = known.disksOf(this.#spec);
    if (disks.length === 0 || !known.domains.hasLibvirt()) return this.succeed();
    const members = disks.some(({ isShared }) => isShared) ? known.log().hosts.list() : [];
    return this.enter('asking', {
      type: 'askAll',
      hosts: [...new Set([known.self, ...members.map(({ host }) => host)])],
      request: { type: 'findWriters', vm, starter: known.self, disks },
      failsWith: IN_USE,
      timeoutMs: ANSWER_WITHIN_MS,
    });
  }
}

type FindRequest = Extract<VmRequest, { readonly type: 'findWriters' }>;

type FindPhase = 'reading' | 'readingOwn';

const FIND: ProcedureTransitions<FindPhase> = {
  new: ['reading'],
  reading: ['readingOwn', 'ended'],
  readingOwn: ['ended'],
  ended: [],
};

/** Every host's part. */
export class FindWriters extends Procedure<FindPhase, void> {
  readonly #request: FindRequest;

  constructor(request: FindRequest, known: HostKnowledge) {
    super(request.vm, known, FIND);
    this.#request = request;
  }

  protected advance(phase: FindPhase | 'new', input: VmInput): VmEffects<void> {
    const { vm, starter, disks } = this.#request;
    const { self, domains } = this.known;
    const paths = disks.map(({ location }) => location);
    if (phase === 'new') return this.enter('reading', { type: 'readActiveDomains', paths });
    if (input.type === 'domainRead') return this.#unlessSaved(input.domain);
    assert(input.type === 'activeDomainsRead', 'a read is answered with the domains');
    for (const { name, uuid, disks: theirs } of input.domains) {
      const disk = contestedDisk(disks, theirs, starter === self);
      if (disk === undefined || uuid === domains.get(vm)?.spec.uuid) continue;
      const writer = `the domain "${name}" (${uuid}) on "${self}"`;
      return this.fail(inUse(vm, disk, writer, `virsh shutdown ${uuid}`));
    }
    const mayHaveSaved = starter !== self && this.#mayHaveRunLast();
    return mayHaveSaved ? this.enter('readingOwn', { type: 'readDomain' }) : this.succeed();
  }

  #mayHaveRunLast(): boolean {
    const { self, domains, log } = this.known;
    const [spec, history] = [domains.get(this.vm)?.spec, log().histories.get(this.vm)];
    if (spec === undefined) return false;
    const hasOwnedSince = history?.lastOwner === self && history.lastEpoch > spec.epoch;
    return hasOwnedSince || homeOf(spec, history) === self;
  }

  /** Saved memory holds writes that the disks lack, and the log may not have heard of it yet. */
  #unlessSaved(local: LocalDomain | null): VmEffects<void> {
    const { vm, known } = this;
    if (!local?.isSaved || local.uuid !== known.domains.get(vm)?.spec.uuid) return this.succeed();
    const what = `"${vm}" has its saved memory on "${known.self}"`;
    return this.fail(new DwcpError(IN_USE, what, { hint: 'Start it there.' }));
  }
}

function inUse(vm: string, { location }: WrittenDisk, writer: string, stop: string): DwcpError {
  return new DwcpError(IN_USE, `cannot start "${vm}": ${writer} writes to its disk ${location}`, {
    hint: `Two writers would corrupt the disk. Give one of them another disk, or first run on that host: ${stop}`,
  });
}
