/**
 * Decides what becomes of the domains in this host's libvirt that are no VMs of this host: which to
 * adopt, which to remove as left behind, and what to report to the other hosts.
 */
import type { ListedDomain, ReportedDomain } from '../../../ports/domains.ts';
import type { DwcpError, ErrorCode, Outcome } from '../../../util/errors.ts';
import type { HostKnowledge } from '../procedure.ts';
import { hasPartIn, UnmanagedDomains } from './unmanaged.ts';

export type DiscoveryInput = { readonly nowUs: number } & (
  | { readonly type: 'listed'; readonly domains: readonly ListedDomain[] }
  | { readonly type: 'ended'; readonly key: string; readonly outcome: Outcome<void> }
);

export type DiscoveryEffect =
  /** Runs that procedure for the domain. Answered by `ended`. */
  | { readonly type: 'adopt' | 'reconcile'; readonly key: string; readonly name: string }
  | { readonly type: 'report'; readonly domains: readonly ReportedDomain[] }
  | { readonly type: 'warn'; readonly name: string; readonly error: DwcpError };

interface Candidate {
  readonly listed: ListedDomain;
  readonly task: 'adopt' | 'reconcile';
  /** What an attempt depends on. After a change the domain counts as new. */
  readonly circumstances: string;
  nextAttemptAtUs: number;
  refusalCount: number;
  failure: DwcpError | null;
  /** `outlived`: libvirt still listed the domain after an attempt. */
  progress: 'new' | 'tried' | 'outlived';
}

/**
 * Tools create a domain in several steps: virt-install starts it, and then defines it. The wait also
 * lets the reports of two hosts cross, if both get a domain of one name.
 */
const SETTLE_US = 1_500_000;
const RETRY_US = 5_000_000;
/** Each refusal costs entries in the log, and an adoption keeps `virsh migrate` out for a minute. */
const REFUSAL_BACKOFF_FACTOR = 4;
const RETRY_US_MAX = 3_600_000_000;
/** These pass without any change to the domain. */
const PASSING_CODES: readonly ErrorCode[] = [
  'ERR_DWCP_PEER_UNREACHABLE',
  'ERR_DWCP_NO_QUORUM',
  'ERR_DWCP_GUEST_BUSY',
  'ERR_DWCP_TIMEOUT',
  'ERR_DWCP_CLOSED',
];
const CONCURRENT_TASKS_MAX = 4;

export class DomainDiscovery {
  readonly #knowledge: HostKnowledge;
  readonly #runningKeys = new Set<string>();
  #candidates = new Map<string, Candidate>();

  constructor(knowledge: HostKnowledge) {
    this.#knowledge = knowledge;
  }

  /** A leftover is reported only once it has outlived an attempt to remove it. */
  get report(): readonly ReportedDomain[] {
    return [...this.#candidates.values()].flatMap(({ listed, task, failure, progress }) => {
      if (task === 'reconcile' && progress !== 'outlived') return [];
      const { message, hint } = failure ?? {};
      const text = task === 'adopt' && hint ? `${message}. ${hint}` : message;
      const vm = this.#knowledge.domains.vmOfUuid(listed.uuid);
      const isLeftover = task === 'reconcile' && vm !== null && !isOwnDomain(vm, this.#knowledge);
      return { ...listed, ...(isLeftover && { isLeftover }), failure: text };
    });
  }

  step(input: DiscoveryInput): readonly DiscoveryEffect[] {
    const effects = input.type === 'listed' ? this.#onListed(input) : this.#onEnded(input);
    return [...effects, ...this.#beginDueTasks(input.nowUs)];
  }

  #onListed({ domains, nowUs }: DiscoveryInput & { type: 'listed' }): DiscoveryEffect[] {
    const unmanaged = new UnmanagedDomains(this.#knowledge, []);
    const earlier = this.#candidates;
    this.#candidates = new Map();
    for (const listed of domains) {
      const task = this.#taskFor(listed);
      if (task === null) continue;
      const key = `${listed.uuid} ${listed.name}`;
      const rivals = unmanaged.rivalsOf(listed, this.#knowledge.self);
      const circumstances = JSON.stringify([task, listed, rivals.map((r) => [r.host, r.state])]);
      const known = earlier.get(key);
      if (known?.progress === 'tried') known.progress = 'outlived';
      const nextAttemptAtUs = task === 'adopt' ? nowUs + SETTLE_US : nowUs;
      const untried = { nextAttemptAtUs, refusalCount: 0, failure: null, progress: 'new' } as const;
      const isSame = known?.circumstances === circumstances;
      this.#candidates.set(key, isSame ? known : { listed, task, circumstances, ...untried });
    }
    return [{ type: 'report', domains: this.report }];
  }

  /** Null for a VM of this host, which the periodic look keeps in step with the log. */
  #taskFor({ name, uuid }: ListedDomain): Candidate['task'] | null {
    const knowledge = this.#knowledge;
    const vm = knowledge.domains.vmOfUuid(uuid);
    if (vm === null) return 'adopt';
    return vm === name && isOwnDomain(vm, knowledge) ? null : 'reconcile';
  }

  #onEnded({ key, outcome, nowUs }: DiscoveryInput & { type: 'ended' }): DiscoveryEffect[] {
    this.#runningKeys.delete(key);
    const candidate = this.#candidates.get(key);
    if (candidate === undefined) return [];
    const error = outcome.ok ? null : outcome.error;
    const isRefused = error !== null && !PASSING_CODES.includes(error.code);
    const delayUs = RETRY_US * REFUSAL_BACKOFF_FACTOR ** (isRefused ? candidate.refusalCount++ : 0);
    candidate.nextAttemptAtUs = nowUs + Math.min(delayUs, RETRY_US_MAX);
    candidate.failure = error;
    if (candidate.progress === 'new') candidate.progress = 'tried';
    // The first attempt may have met a domain that was just being killed.
    return isRefused && candidate.refusalCount === 2
      ? [{ type: 'warn', name: candidate.listed.name, error }]
      : [];
  }

  #beginDueTasks(nowUs: number): DiscoveryEffect[] {
    const knowledge = this.#knowledge;
    if (!knowledge.domains.hasLibvirt() || knowledge.isShuttingDown()) return [];
    const unmanaged = new UnmanagedDomains(knowledge, []);
    const effects: DiscoveryEffect[] = [];
    for (const [key, { listed, task, nextAttemptAtUs }] of this.#candidates) {
      if (this.#runningKeys.size === CONCURRENT_TASKS_MAX) break;
      if (nowUs < nextAttemptAtUs || this.#runningKeys.has(key)) continue;
      if (task === 'adopt' && unmanaged.obstacleOf(listed, knowledge.self) !== null) continue;
      this.#runningKeys.add(key);
      effects.push({ type: task, key, name: listed.name });
    }
    return effects;
  }
}

/** This host runs the managed domain, ran it last, or takes part in its migration. */
export function isOwnDomain(vm: string, knowledge: HostKnowledge): boolean {
  const { self, hasProcess, isMigrating } = knowledge;
  return hasPartIn(self, vm, knowledge) || hasProcess(vm) || isMigrating(vm);
}
