/** What keeps a domain out of the cluster. Every host can tell that from the hosts' reports in the log. */
import type { ReportedDomain, UnmanagedDomain } from '../../../ports/domains.ts';
import { GUEST_NAME_RULE, isGuestName } from '../../../util/input/name.ts';
import { shell } from '../../../util/shell.ts';
import { type HostKnowledge, trustsPeers } from '../procedure.ts';
import { homeHostOf, isExempt } from './knowledge.ts';
import { isDeletedDomain } from './mirror.ts';

interface LocatedDomain extends ReportedDomain {
  readonly host: string;
}

export class UnmanagedDomains {
  readonly #knowledge: HostKnowledge;
  readonly #all: readonly LocatedDomain[];
  /** By name and by UUID. Only built when needed, because a cluster may have thousands. */
  #index: Map<string, LocatedDomain[]> | null = null;

  /** `ownDomains` replace this host's report in the log, which lags. */
  constructor(knowledge: HostKnowledge, ownDomains: readonly ReportedDomain[]) {
    this.#knowledge = knowledge;
    const others = knowledge.log().hosts.list();
    this.#all = [
      ...ownDomains.map((domain) => ({ ...domain, host: knowledge.self })),
      ...others
        .filter(({ host }) => host !== knowledge.self && trustsPeers(knowledge))
        .flatMap(({ host }) => knowledge.domains.reportOf(host).map((each) => ({ ...each, host }))),
    ];
  }

  /** By host, and leaves out what the log has overtaken since its report. */
  list(): readonly UnmanagedDomain[] {
    const knowledge = this.#knowledge;
    const deadHosts = knowledge.deadHosts();
    return this.#all.flatMap((domain) => {
      const { name, uuid, host, failure } = domain;
      const vm = knowledge.domains.vmOfUuid(uuid);
      const isLeftover = vm !== null && !hasPartIn(host, vm, knowledge);
      if (isLeftover ? !domain.isLeftover : vm === name) return [];
      const state = deadHosts.includes(host) ? 'unknown' : domain.state;
      const reason = isLeftover
        ? describeLeftover(domain, vm)
        : (this.obstacleOf(domain, host) ?? failure ?? 'it is being adopted');
      return { name, uuid, host, state, isLeftover, reason };
    });
  }

  /** One line for each host that has definitions which stayed behind. */
  warnings(): readonly string[] {
    const leftovers = this.#all.filter(({ isLeftover }) => isLeftover);
    return [...new Set(leftovers.map(({ host }) => host))].map((host) => {
      const [first, ...others] = leftovers.filter((each) => each.host === host);
      const more = others.length === 0 ? '' : ` and ${others.length} more`;
      return `libvirt on ${host} still has an old copy of "${first?.name}"${more}; see: dwcp vm list --unmanaged`;
    });
  }

  /** Why `libvirt.adopt` does not try the domain now, or null. */
  obstacleOf(domain: ReportedDomain, host: string): string | null {
    return this.#lastingObstacleOf(domain, host) ?? this.#clusterObstacle();
  }

  /** The domains of other hosts that have the same name or UUID. */
  rivalsOf({ name, uuid }: ReportedDomain, host: string): readonly LocatedDomain[] {
    this.#index ??= indexByNameAndUuid(this.#all);
    const all = new Set([...(this.#index.get(name) ?? []), ...(this.#index.get(uuid) ?? [])]);
    return [...all].filter((each) => each.host !== host);
  }

  #lastingObstacleOf(domain: ReportedDomain, host: string): string | null {
    const knowledge = this.#knowledge;
    const { name, uuid, state } = domain;
    if (!isGuestName(name)) return `a VM needs ${GUEST_NAME_RULE}`;
    const vm = knowledge.domains.vmOfUuid(uuid);
    if (vm !== null)
      return `it has the UUID of the cluster's VM "${vm}"; that takes the new name once it is off, if no other VM has it`;
    // An interrupted adoption leaves a running domain with an owner, but without a definition.
    const owner = knowledge.log().get(name)?.owner;
    const isTaken = knowledge.isDefined(name) && !isDeletedDomain(name, knowledge);
    if (isTaken || (owner !== undefined && (owner !== host || state === 'off')))
      return `the cluster has another VM of this name; rename the domain, or run: ${shell`dwcp vm undefine ${name}`}`;
    if (isExempt(domain, knowledge.domains))
      return `it was released or undefined; to take it back, run on ${host}: ${shell`dwcp vm adopt --libvirt ${name}`}`;
    if (domain.isTransient) return 'it is transient; to keep it, use "virsh define"';
    const rival = this.rivalsOf(domain, host).find((each) => !prevails({ ...domain, host }, each));
    if (rival === undefined) return null;
    if (rival.uuid !== uuid) return `${rival.host} has another domain of this name; rename one`;
    return `${rival.host} has this domain too${rival.name === name ? '' : `, as "${rival.name}"`}`;
  }

  #clusterObstacle(): string | null {
    const knowledge = this.#knowledge;
    if (!knowledge.settings()['libvirt.adopt'])
      return 'adopt it there, or run: dwcp config set libvirt.adopt true';
    if (!trustsPeers(knowledge)) return 'no domain is adopted while the cluster runs pbft';
    if (knowledge.group().leader === null) return 'its adoption waits for a quorum';
    const awaitedHosts = knowledge
      .deadHosts()
      .filter((host) => knowledge.domains.departureReportOf(host) === null);
    if (awaitedHosts.length === 0) return null;
    return `its adoption waits for ${awaitedHosts.join(', ')}, where libvirt could start a copy of it`;
  }
}

/**
 * Of two copies of one domain, the running one is tried, or else that of the first host. Of two
 * domains with one name neither is, because the hook would then refuse to start the other.
 */
function prevails(one: LocatedDomain, other: LocatedDomain): boolean {
  if (one.uuid !== other.uuid || other.state !== 'off') return false;
  return one.state !== 'off' || (one.name === other.name && one.host < other.host);
}

/** Whether the log gives the host a reason to have the managed domain in its libvirt. */
export function hasPartIn(host: string, vm: string, { domains, log }: HostKnowledge): boolean {
  const spec = domains.get(vm)?.spec;
  const entry = log().get(vm);
  const home = spec && homeHostOf(spec, log().histories.get(vm));
  return [home, entry?.owner, entry?.migration?.to].includes(host);
}

function indexByNameAndUuid(domains: readonly LocatedDomain[]): Map<string, LocatedDomain[]> {
  const index = new Map<string, LocatedDomain[]>();
  for (const domain of domains)
    for (const key of [domain.name, domain.uuid])
      index.set(key, [...(index.get(key) ?? []), domain]);
  return index;
}

function describeLeftover({ name, host, state, failure }: LocatedDomain, vm: string): string {
  if (state !== 'off') return failure ?? `it is a second copy of "${vm}"`;
  if (failure === undefined) return `it stays until it is certain where "${vm}" last ran`;
  const remove = shell`virsh undefine ${name} --keep-nvram --keep-tpm --snapshots-metadata --checkpoints-metadata`;
  return `it is an old definition of "${vm}", so edits are ignored: ${failure}. To drop it with its list of snapshots, run on ${host}: ${remove}`;
}
