/** Implements the `Hypervisor` interface for libvirt's domains, on a real or a simulated host. */

import type {
  ExitCause,
  Guest,
  GuestDescription,
  GuestReference,
  Hypervisor,
  IncomingGuest,
  IncomingOptions,
} from '../../ports/hypervisor.ts';
import type { DomainId, LibvirtConnection } from '../../ports/libvirt/daemon.ts';
import type { DomainRecord, DomainReference, LibvirtDriverHost } from '../../ports/libvirt/host.ts';
import type { DomainLaunch } from '../../ports/libvirt/launch-data.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import type { MigrationWarnings } from '../../ports/warnings.ts';
import { baseMemoryBytes } from '../../protocols/libvirt/launch.ts';
import { withNvram } from '../../protocols/libvirt/shared-nvram.ts';
import { findAll, parseXml, textAt } from '../../protocols/libvirt/xml.ts';
import { protocolViolation } from '../../protocols/migration/errors.ts';
import { fieldsOf, listOf } from '../../protocols/vmm/answers.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { attempt, call, runSteps, type Steps, startCall } from '../../util/steps.ts';
import { type AdmittedDomain, admitRunningDomain } from './admission.ts';
import { IncomingRamAllocator, restrictRestoredRamFileAccess } from './direct/incoming.ts';
import {
  type ArrivingDisksDependencies,
  dryRunReceiveDisks,
  receiveDisks,
} from './disks/destination.ts';
import { buildDomainReference, Domain } from './domain.ts';
import { DomainGuest } from './guest.ts';
import { prepareDomain, refuseIfDomainActive } from './incoming.ts';
import { endJob, updateRecord } from './job.ts';
import { DomainOrphans } from './orphans.ts';
import { QEMU_DEFAULT_DOWNTIME_MS } from './outgoing.ts';
import { useUpSavedMemory } from './restore.ts';
import { validateSnapshots } from './snapshots.ts';

/**
 * What replaces a lost note. That one may have told of a migration whose settings QEMU still has, so
 * the new one assumes a migration, which is undone once the VM runs.
 */
const ASSUMED_MIGRATION_RECORD: Partial<DomainRecord> = {
  outgoing: { wasRunning: false, downtimeLimitMs: QEMU_DEFAULT_DOWNTIME_MS },
};

export interface AttachOptions {
  readonly name: string;
  /** The disks that all hosts see at the same path. */
  readonly sharedDisks?: readonly string[] | undefined;
}

export class LibvirtHypervisor implements Hypervisor {
  readonly kind = 'libvirt';
  readonly #host: LibvirtDriverHost;
  readonly #ramAllocator: IncomingRamAllocator;
  readonly #orphans: DomainOrphans;

  constructor(host: LibvirtDriverHost) {
    this.#host = host;
    this.#ramAllocator = new IncomingRamAllocator(host);
    this.#orphans = new DomainOrphans(host);
  }

  /** Takes over an active domain, and leaves its state as it is. */
  attach(options: AttachOptions, done: Completion<Guest>): void {
    runSteps(this.#host.clock, this.#attach(options), done);
  }

  /** Replaces the shared disks of an attached domain. Throws when the disk is full. */
  declareSharedDisks(id: DomainId, sharedDisks: readonly string[]): void {
    const host = this.#host;
    const record = host.records.read(id.name);
    if (record === null && sharedDisks.length === 0) return;
    // The operator may have deleted a damaged note, which the agent has yet to replace.
    const isRecordDeleted = (): boolean =>
      !host.records.readErrorOf(id.name) && host.findQemu(id.name, id.uuid) !== null;
    if (record !== null || isRecordDeleted()) updateRecord(host, record ?? id, { sharedDisks });
  }

  /** Asks libvirtd nothing, because it may be down, or waiting for a frozen QEMU. */
  adopt(reference: GuestReference, done: Completion<Guest | null>): void {
    const domain = new Domain(this.#host, reference as DomainReference);
    if (domain.exitError() !== null) return this.#host.later(() => done(succeeded(null)));
    // The note may tell of a migration that has to be completed or undone.
    const problem = this.#host.records.readErrorOf(reference.name);
    if (problem) return this.#host.later(() => done(failed(problem)));
    attempt(() => refreshDomainRecord(domain));
    this.#host.later(() => done(succeeded(new DomainGuest(domain))));
  }

  kill(reference: GuestReference, done: Completion<void>): void {
    this.#host.process(reference).kill(done);
  }

  /** Only its record makes a domain an orphan, so a lost record endangers none. */
  markManaged(): void {}

  exitCauseOf({ name }: GuestReference): ExitCause {
    const cause = attempt(() => this.#host.exitCauseOf(name));
    return cause.ok ? cause.value : 'migrated';
  }

  prepareIncoming(options: IncomingOptions<DomainLaunch>, done: Completion<IncomingGuest>): void {
    runSteps(this.#host.clock, this.#prepare(options), done);
  }

  checkIncoming(
    description: GuestDescription<DomainLaunch>,
    done: Completion<MigrationWarnings | null>,
  ): void {
    runSteps(this.#host.clock, this.#check(description), done);
  }

  removeOrphans(keep: ReadonlySet<string>, done: Completion<readonly string[]>): void {
    runSteps(this.#host.clock, this.#orphans.removeAll(keep), done);
  }

  retryOrphanCleanup(): void {
    this.#orphans.review();
  }

  *#attach({ name, sharedDisks = [] }: AttachOptions): Steps<Guest> {
    const host = this.#host;
    const libvirt = yield* call<LibvirtConnection>((done) => host.daemon.connect(done));
    try {
      const id = yield* call<DomainId | null>((done) => libvirt.lookup(name, done));
      const qemu = id && host.findQemu(name, id.uuid);
      if (id === null || qemu === null) {
        const what = `libvirt has no active domain named "${name}" on this host`;
        throw new DwcpError('ERR_DWCP_GUEST_UNKNOWN', what, { hint: 'See: virsh list --all' });
      }
      const xml = parseXml(yield* call<string>((done) => libvirt.xml(id, 0, done)));
      yield* restrictRestoredRamFileAccess(host.ram, libvirt, { id, pid: qemu.pid, live: xml });
      // Damaged content is usual after a power loss, but a failed read may hide an intact note.
      const problem = host.records.readErrorOf(name);
      if (problem?.errno) throw problem;
      // A note of this very QEMU tells of a migration that must still be completed or undone.
      let assumedMigrationRecord: Partial<DomainRecord> = {};
      if (host.records.read(name)?.pid !== qemu.pid) {
        // A frozen QEMU cannot be asked, and only a migration freezes it.
        const wasMigrating = problem !== null || host.process(qemu).isFrozen();
        // Only QMP changes that setting, and asking would hide an operator's later commands.
        const mayIgnoreRam = !wasMigrating && host.monitorTaintOf?.(id) !== 'none';
        if (wasMigrating || (mayIgnoreRam && (yield* ignoresSharedRam(libvirt, id))))
          assumedMigrationRecord = ASSUMED_MIGRATION_RECORD;
        yield* endJob(host, name, null);
        host.records.remove(name);
      }
      updateRecord(host, id, { ...assumedMigrationRecord, sharedDisks, pid: qemu.pid });
      useUpSavedMemory(host, id, qemu);
      return new DomainGuest(
        new Domain(host, buildDomainReference(id, qemu, baseMemoryBytes(xml))),
      );
    } finally {
      libvirt.close();
    }
  }

  *#prepare(options: IncomingOptions<DomainLaunch>): Steps<IncomingGuest> {
    const host = this.#host;
    const { description } = options;
    const { live, definition } = yield* this.#admitIncomingXml(description);
    const snapshots = yield* validateSnapshots(host, description);
    const warnings = yield* admitRunningDomain(
      host,
      { live, definition },
      description,
      'migration',
    );
    yield* this.#receiveNvram(live, description);
    return yield* receiveDisks(this.#diskDependenciesFor(live), options, (place) =>
      this.#ramAllocator.withReservedRam(
        { liveDomain: place(live), definition },
        description,
        (ram) =>
          prepareDomain(
            host,
            options,
            { definition: place(definition), snapshots },
            { ...ram, warnings: withWarnings(ram.warnings, warnings) },
          ),
      ),
    );
  }

  *#receiveNvram(live: XmlElement, description: GuestDescription<DomainLaunch>): Steps<void> {
    const { firmwareState, checkXmlAndFiles } = this.#host;
    if (firmwareState === undefined || description.launch.nvram === undefined) return;
    yield* call<void>((done) => firmwareState.receiveNvram(live, description, done));
    // An NVRAM may be a qcow2 image, whose header can name any file.
    yield* call<void>((done) => checkXmlAndFiles(live, done));
  }

  *#check(description: GuestDescription<DomainLaunch>): Steps<MigrationWarnings | null> {
    const host = this.#host;
    const { live, definition } = yield* this.#admitIncomingXml(description);
    yield* validateSnapshots(host, description);
    const ram = this.#ramAllocator.choose({ liveDomain: live, definition }, description);
    const warnings = yield* admitRunningDomain(host, { live, definition }, description, 'check');
    const diskSpace = yield* dryRunReceiveDisks(this.#diskDependenciesFor(live), description);
    return { ...withWarnings(ram.warnings, warnings), ...(diskSpace && { diskSpace }) };
  }

  #diskDependenciesFor(domain: XmlElement): ArrivingDisksDependencies {
    const host = this.#host;
    return {
      host: host.disks,
      clock: host.clock,
      domain,
      checkXmlAllowed: host.checkXmlAndFiles,
    };
  }

  *#admitIncomingXml({ name, launch }: GuestDescription<DomainLaunch>): Steps<AdmittedDomain> {
    const { uuid, xml, definition, sharedNvram } = launch;
    if (this.#host.hook.problem) throw this.#host.hook.problem;
    refuseIfDomainActive(this.#host, name);
    const parse = (text: string): XmlElement => {
      const root = parseXml(text, "the source's domain XML");
      const hasSoleValue = (path: string, wanted: string): boolean =>
        findAll(root, path).length === 1 && textAt(root, path) === wanted;
      if (!hasSoleValue('name', name) || !hasSoleValue('uuid', uuid))
        throw protocolViolation(`the source sent the XML of another domain than "${name}"`);
      return sharedNvram === undefined ? root : withNvram(root, sharedNvram);
    };
    const admitted = { live: parse(xml), definition: parse(definition) };
    const checks = Object.values(admitted).map((domain) =>
      startCall<void>((done) => this.#host.checkXmlAndFiles(domain, done)),
    );
    for (const check of checks) yield* check;
    return admitted;
  }
}

function withWarnings(report: MigrationWarnings, more: readonly string[]): MigrationWarnings {
  return { ...report, warnings: [...report.warnings, ...more] };
}

/**
 * Writing the note tells the hook of the shared disks, which it may never have heard of. It also
 * replaces a damaged one that the operator has deleted.
 */
function refreshDomainRecord(domain: Domain): void {
  const { sharedDisks = [], pid, incoming, outgoing } = domain.record;
  if (pid === undefined && (incoming ?? outgoing) === undefined)
    domain.updateRecord({ ...ASSUMED_MIGRATION_RECORD, pid: domain.pid });
  else if (pid === undefined || sharedDisks.length > 0)
    domain.updateRecord({ pid: pid ?? domain.pid });
}

/**
 * Tells a domain whose note was deleted during a migration from one that dwcp never managed, whose
 * jobs and settings are the operator's. libvirt itself never turns `x-ignore-shared` on.
 */
function* ignoresSharedRam(libvirt: LibvirtConnection, id: DomainId): Steps<boolean> {
  const capabilitiesReply = yield* call((done) =>
    libvirt.qmp(id, 'query-migrate-capabilities', {}, done),
  );
  return listOf(capabilitiesReply)
    .map(fieldsOf)
    .some(({ capability, state }) => capability === 'x-ignore-shared' && state === true);
}
