/** The admission check for a domain. Each function throws a refusal, or returns warnings. */
import type { GuestDescription } from '../../ports/hypervisor.ts';
import type { LibvirtDriverHost } from '../../ports/libvirt/host.ts';
import type { DomainLaunch } from '../../ports/libvirt/launch-data.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import type { Need, NeedsCheckOccasion, UnmetNeed } from '../../ports/vmm/needs.ts';
import { type InventoryFile, isPackaged, unopenedFilesOf } from '../../protocols/libvirt/files.ts';
import { fileNeeds, hostNeedsOfDomain, needsAtCutover } from '../../protocols/libvirt/needs.ts';
import { find, parseXml } from '../../protocols/libvirt/xml.ts';
import { checkUnmetNeeds } from '../../protocols/vmm/admission.ts';
import { call, type Steps } from '../../util/steps.ts';
import type { Domain } from './domain.ts';

/** The domain as this host will run and define it. Both have passed the allow list. */
export interface AdmittedDomain {
  readonly live: XmlElement;
  readonly definition: XmlElement;
}

type Host = Pick<LibvirtDriverHost, 'findUnmetNeeds'>;

export function checkHostNeedsAtStart(host: Host, domain: XmlElement): Steps<readonly string[]> {
  return checkHostNeeds(host, hostNeedsOfDomain(domain, null), 'start');
}

/** For a live migration and its dry run. */
export function* admitRunningDomain(
  host: Host & Pick<LibvirtDriverHost, 'firmwareState'>,
  domain: AdmittedDomain,
  description: GuestDescription<DomainLaunch>,
  occasion: NeedsCheckOccasion,
): Steps<readonly string[]> {
  const { live } = domain;
  const { cookie, disks } = description.launch;
  const cpu = cookie === '' ? undefined : find(parseXml(cookie, "the source's cookie"), 'cpu');
  const copiedFiles = disks.copied.map(({ file }) => file);
  const needs = hostNeedsOfDomain(live, { copiedFiles, cpu });
  const warnings = yield* checkHostNeeds(host, needs, occasion);
  const { firmwareState } = host;
  if (firmwareState) yield* call<void>((done) => firmwareState.admit(live, description, done));
  const missingFiles = yield* warnOfMissingUnopenedFiles(host, domain, description);
  // A migration that succeeds has disproved the doubts about hooks and CPUs.
  return occasion === 'check' ? [...warnings, ...missingFiles] : missingFiles;
}

/** The running VM does without these files, so their absence must not keep it from migrating. */
function* warnOfMissingUnopenedFiles(
  host: Host,
  { live, definition }: AdmittedDomain,
  { launch }: GuestDescription<DomainLaunch>,
): Steps<readonly string[]> {
  const isCopied = ({ disk }: InventoryFile): boolean =>
    launch.disks.copied.some(({ file }) => file === disk?.file);
  const files = unopenedFilesOf(definition, [live]).filter(
    (each) => !each.isOptional && !isCopied(each),
  );
  const needs = fileNeeds(files, definition);
  if (needs.length === 0) return [];
  const unmet = yield* call<readonly UnmetNeed[]>((done) => host.findUnmetNeeds(needs, done));
  return unmet.map(
    ({ problem }) => `at the destination ${problem}, and the VM's next start needs it`,
  );
}

/**
 * For a stopped migration. Of the VM's own files only those in `leftOut` must be here already: the rest
 * arrive, or the source lacks them too.
 */
export function admitStoppedDomain(
  host: Host,
  domain: XmlElement,
  leftOut: readonly string[],
): Steps<readonly string[]> {
  const isNeededNow = (need: Need): boolean =>
    need.kind !== 'file' ||
    need.use === 'directory' ||
    leftOut.includes(need.path) ||
    isPackaged(need.path);
  return checkHostNeeds(host, hostNeedsOfDomain(domain, null).filter(isNeededNow), 'migration');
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
