/** Lists this host's domains in the log at its shutdown, so that no adoption waits for it. */

import type {
  DepartedDomain,
  ListedDomain,
  LocalDomain,
  LocalLibvirt,
} from '../../../ports/domains.ts';
import { writableDisksOf } from '../../../protocols/libvirt/definition.ts';
import { parseXml } from '../../../protocols/libvirt/xml.ts';
import { type HostKnowledge, trustsPeers } from '../../../protocols/vms/procedure.ts';
import { call, type Steps } from '../../../util/steps.ts';
import type { UnmanagedDomainDocuments } from './documents.ts';

export function* reportDeparture(
  libvirt: LocalLibvirt | undefined,
  documents: UnmanagedDomainDocuments,
  knowledge: HostKnowledge,
  bootCount: number,
): Steps<void> {
  // A stopped libvirt lists no domains, which does not mean that it has none.
  if (!libvirt?.isPresent() || !trustsPeers(knowledge)) return;
  const domains: DepartedDomain[] = [];
  for (const { name, uuid } of yield* call<readonly ListedDomain[]>((done) => libvirt.list(done))) {
    const local = yield* call<LocalDomain | null>((done) => libvirt.read(name, done));
    const disks = local === null ? [] : writableDisksOf(parseXml(local.xml));
    domains.push({ name, uuid, disks: disks.map(({ location }) => location) });
  }
  yield* call<void>((done) => documents.putDepartureReport({ bootCount, domains }, done));
}
