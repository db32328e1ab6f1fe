/** Takes a stopped domain and the metadata of its snapshots out of one libvirt, and into another. */

import type { LocalDomain, LocalLibvirt } from '../../../ports/domains.ts';
import type { DomainId, LibvirtConnection, Snapshot } from '../../../ports/libvirt/daemon.ts';
import type { LibvirtDriverHost } from '../../../ports/libvirt/host.ts';
import type {
  LoggedVm,
  NamedVmFile,
  StoppedDomain,
  StoppedVmDriver,
} from '../../../ports/stopped-vm.ts';
import type { DiskHost } from '../../../ports/vmm/disk-host.ts';
import {
  filesOfDomain,
  filesOfSnapshot,
  type InventoryFile,
  isFirmwareState,
} from '../../../protocols/libvirt/files.ts';
import { domainWithImages } from '../../../protocols/libvirt/snapshots.ts';
import { formatXml, parseXml } from '../../../protocols/libvirt/xml.ts';
import { changedWhileStoppedError } from '../../../protocols/vms/stopped/departure.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError } from '../../../util/errors.ts';
import { toPromise } from '../../../util/promised.ts';
import { runSteps, type Steps } from '../../../util/steps.ts';
import { admitStoppedDomain } from '../admission.ts';
import { domainNameConflictError, unmanagedCopyError } from '../local-libvirt.ts';
import {
  listSnapshots,
  missingFrom,
  packSnapshots,
  restoreSnapshots,
  type SnapshotOwner,
  unpackSnapshots,
  validateSnapshots,
} from '../snapshots.ts';

export class StoppedDomainDriver implements StoppedVmDriver<StoppedDomain> {
  readonly disks: DiskHost;
  readonly #host: LibvirtDriverHost;
  readonly #libvirt: LocalLibvirt;

  constructor(host: LibvirtDriverHost, libvirt: LocalLibvirt) {
    this.#host = host;
    this.#libvirt = libvirt;
    this.disks = host.disks;
  }

  async read({ name, spec }: LoggedVm): Promise<StoppedDomain> {
    assert(spec.kind === 'libvirt', 'this driver gets only domains');
    const id = { name, uuid: spec.uuid };
    const local = await this.#readInactive(id);
    if (local?.isSaved) throw changedWhileStoppedError(name);
    // A host that a migration never reached, or that was restored, has only the log's word.
    const { xml } = local ?? spec;
    const snapshots = local === null ? spec.snapshots : packSnapshots(await this.#snapshotsOf(id));
    return { kind: 'libvirt', uuid: id.uuid, xml, ...(snapshots && { snapshots }) };
  }

  async filesOf(domain: StoppedDomain): Promise<readonly NamedVmFile[]> {
    const snapshots = unpackSnapshots(domain) as readonly Snapshot[];
    return [
      ...filesOfDomain(parseXml(domain.xml), domain.uuid),
      ...snapshots.flatMap(filesOfSnapshot),
    ]
      .filter(({ file }) => file.startsWith('/'))
      .map(toNamedVmFile);
  }

  async admit(name: string, domain: StoppedDomain, images: readonly string[]): Promise<void> {
    const host = this.#host;
    const id = { name, uuid: domain.uuid };
    await this.#readInactive(id);
    if (host.hook.problem) throw host.hook.problem;
    const root = parseXml(domain.xml, "the source's domain XML");
    host.checkXml(root, id);
    for (const each of [root, domainWithImages(id, images)])
      await toPromise((done) => host.checkXmlAndFiles(each, done));
    await this.#validSnapshotsOf(name, domain);
  }

  requireNeeds({ xml }: StoppedDomain, leftOut: readonly string[]): Promise<readonly string[]> {
    return this.#run(admitStoppedDomain(this.#host, parseXml(xml), leftOut));
  }

  async define(name: string, domain: StoppedDomain): Promise<void> {
    await this.undefine(name, domain);
    await this.#define(domain);
  }

  async install(name: string, domain: StoppedDomain): Promise<void> {
    const id = { name, uuid: domain.uuid };
    const snapshots = await this.#validSnapshotsOf(name, domain);
    await this.#readInactive(id);
    await this.#define(domain);
    if (snapshots.length === 0) return;
    await toPromise((done) => this.#host.snapshots.write(id.uuid, snapshots, done));
    await this.#connected(id, restoreSnapshots).catch((error) => {
      // A snapshot that libvirt refuses must not keep the VM from starting. The agent keeps it, and
      // reports it once the VM runs.
      if (!this.#libvirt.isPresent()) throw error;
    });
  }

  async undefine(name: string, domain: StoppedDomain): Promise<void> {
    const id = { name, uuid: domain.uuid };
    this.#host.snapshots.remove(id.uuid);
    if ((await this.#readInactive(id)) === null) return;
    await toPromise((done) => this.#libvirt.undefine(name, domain, done));
  }

  #define({ xml }: StoppedDomain): Promise<unknown> {
    return toPromise((done) => this.#libvirt.define(formatXml(parseXml(xml)), done));
  }

  #read(name: string): Promise<LocalDomain | null> {
    return toPromise((done) => this.#libvirt.read(name, done));
  }

  /** Rejects if libvirt runs the domain, or has another of its name. */
  async #readInactive({ name, uuid }: DomainId): Promise<LocalDomain | null> {
    // A stopped daemon seems to have no domains, so the snapshots would stay behind.
    if (!this.#libvirt.isPresent()) throw noLibvirtError(name);
    const local = await this.#read(name);
    if (local !== null && local.uuid !== uuid) throw domainNameConflictError(name);
    if (local?.isActive) throw unmanagedCopyError(name);
    return local;
  }

  /** Includes those that an earlier migration could not yet give back to libvirt. */
  async #snapshotsOf(id: DomainId): Promise<readonly Snapshot[]> {
    const store = this.#host.snapshots;
    const listed = await this.#connected(id, listSnapshots);
    if (!store.has(id.uuid)) return listed;
    const stored = await toPromise<readonly Snapshot[]>((done) => store.read(id.uuid, done));
    return [...listed, ...missingFrom(listed, stored)];
  }

  #validSnapshotsOf(name: string, launch: StoppedDomain): Promise<readonly Snapshot[]> {
    return this.#run(validateSnapshots(this.#host, { name, launch }));
  }

  async #connected<T>(id: DomainId, work: (owner: SnapshotOwner) => Steps<T>): Promise<T> {
    const host = this.#host;
    const libvirt = await toPromise<LibvirtConnection>((done) => host.daemon.connect(done));
    const owner: SnapshotOwner = { host, id, ask: (request, done) => request(libvirt, done) };
    return await this.#run(work(owner)).finally(() => libvirt.close());
  }

  #run<T>(steps: Steps<T>): Promise<T> {
    return toPromise((done) => runSteps(this.#host.clock, steps, done));
  }
}

function toNamedVmFile(each: InventoryFile): NamedVmFile {
  const { name, file, role, format, isOptional } = each;
  if (isFirmwareState(each)) return { name, file, use: 'state', format: '' };
  return { name, file, use: role === 'disk' ? 'disk' : 'readOnly', format, isOptional };
}

function noLibvirtError(name: string): DwcpError {
  const what = `"${name}" is a domain, but libvirt does not run on this host`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'A stopped domain migrates only while libvirtd runs on both hosts.',
  });
}
