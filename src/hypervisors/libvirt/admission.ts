/** The admission check for a domain. Each function throws a refusal, or returns warnings. */
import type { GuestDescription } from '../../ports/hypervisor.ts';
import type { LibvirtDriverHost } from '../../ports/libvirt/host.ts';
import type { DomainLaunch } from '../../ports/libvirt/launch-data.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import type { Need, NeedsCheckOccasion, UnmetNeed } from '../../ports/vmm/needs.ts';
import { hostNeedsOfDomain, needsAtCutover } from '../../protocols/libvirt/needs.ts';
import { find, parseXml } from '../../protocols/libvirt/xml.ts';
import { checkUnmetNeeds } from '../../protocols/vmm/admission.ts';
import { call, type Steps } from '../../util/steps.ts';
import type { Domain } from './domain.ts';

type Host = Pick<LibvirtDriverHost, 'findUnmetNeeds'>;

export function checkHostNeedsAtStart(host: Host, domain: XmlElement): Steps<readonly string[]> {
  return checkHostNeeds(host, hostNeedsOfDomain(domain, null), 'start');
}

/** `live` must have passed the allow list. */
export function checkHostNeedsAtArrival(
  host: Host,
  live: XmlElement,
  { launch: { cookie, disks } }: GuestDescription<DomainLaunch>,
  occasion: NeedsCheckOccasion,
): Steps<readonly string[]> {
  const cpu = cookie === '' ? undefined : find(parseXml(cookie, "the source's cookie"), 'cpu');
  const copied = disks.copied.map(({ file }) => file);
  return checkHostNeeds(host, hostNeedsOfDomain(live, { copiedFiles: copied, cpu }), occasion);
}

export function* checkHostNeedsAtCutover(domain: Domain): Steps<void> {
  const xml = yield* call<string>((done) =>
    domain.ask((libvirt, next) => libvirt.xml(domain.id, 0, next), done),
  );
  yield* checkHostNeeds(domain.host, needsAtCutover(parseXml(xml), domain.pid), 'cutover');
}

function* checkHostNeeds(
  host: Host,
  needs: readonly Need[],
  occasion: NeedsCheckOccasion,
): Steps<readonly string[]> {
  return checkUnmetNeeds(
    yield* call<readonly UnmetNeed[]>((done) => host.findUnmetNeeds(needs, done)),
    occasion,
  );
}
