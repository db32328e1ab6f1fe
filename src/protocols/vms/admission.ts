/** Finds the host for a start or a failover, by asking the candidates in the order of placement. */
import { assert } from '../../util/assert.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import type { Cluster, VmFacts } from '../placement/cluster.ts';
import { chooseHost, type HostPreference } from './choice.ts';
import { withConsent } from './lost-state.ts';
import {
  type AdmitTerms,
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  type VmEffects,
  type VmInput,
} from './procedure.ts';

export interface CandidateHost {
  readonly host: string;
  /** If false, the host has yet to be asked. */
  readonly wasAskedToAdmit: boolean;
}

const SHOWN_REFUSALS_MAX = 5;

export class HostSearch {
  readonly cluster: Cluster;
  readonly vm: VmFacts;
  readonly #preference: HostPreference;
  readonly #knowledge: HostKnowledge;
  readonly #refusalByHost = new Map<string, DwcpError>();
  /** The hosts that cannot tell. They are the last resort. */
  readonly #hostsUnsureOfAdmission = new Set<string>();

  constructor(vm: VmFacts, cluster: Cluster, preference: HostPreference, knowledge: HostKnowledge) {
    this.vm = vm;
    this.cluster = cluster;
    this.#preference = preference;
    this.#knowledge = knowledge;
  }

  next(): Outcome<CandidateHost> {
    const avoided = [
      ...(this.#preference.avoidedHosts ?? []),
      ...this.#refusalByHost.keys(),
      ...this.#hostsUnsureOfAdmission,
    ];
    const best = chooseHost(
      this.vm,
      this.cluster,
      { ...this.#preference, avoidedHosts: avoided },
      this.#knowledge,
    );
    if (best.ok) return succeeded({ host: best.value, wasAskedToAdmit: false });
    const [host] = this.#hostsUnsureOfAdmission;
    if (host !== undefined) return succeeded({ host, wasAskedToAdmit: true });
    return failed(this.#refusal() ?? best.error);
  }

  /** Takes the answer to the action `admit`. */
  onAdmitAnswer(host: string, answer: VmInput): Outcome<CandidateHost> {
    assert(answer.type === 'admitted' || answer.type === 'refused', 'a host admits or refuses');
    if (answer.type === 'admitted') {
      if (answer.hasNoWarnings || host === this.#preference.firstChoice)
        return succeeded({ host, wasAskedToAdmit: true });
      this.#hostsUnsureOfAdmission.add(host);
    } else {
      this.#hostsUnsureOfAdmission.delete(host);
      this.#refusalByHost.set(host, answer.error);
    }
    return this.next();
  }

  /** The cluster as the next VM's search finds it. */
  clusterWithVmOn(host: string): Cluster {
    const hosts = this.cluster.hosts.map((each) =>
      each.name === host ? { ...each, vms: [...each.vms, this.vm] } : each,
    );
    return { ...this.cluster, hosts };
  }

  #refusal(): DwcpError | null {
    const [first] = this.#refusalByHost.values();
    if (first === undefined) return null;
    const reasons = [...this.#refusalByHost]
      .slice(0, SHOWN_REFUSALS_MAX)
      .map(([host, { message }]) => `on ${host}: ${message}`);
    const what = `"${this.vm.name}" cannot start ${reasons.join('; nor ')}`;
    return new DwcpError(first.code, what, first.hint === null ? {} : { hint: first.hint });
  }
}

type Phase = 'catchingUp' | 'checking';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp', 'checking', 'ended'],
  catchingUp: ['checking', 'ended'],
  checking: ['ended'],
  ended: [],
};

/** A candidate's part. It judges the definition in the log, so it takes no peer's word for anything. */
export class CheckBoot extends Procedure<Phase, boolean> {
  readonly #terms: AdmitTerms;

  constructor(vm: string, knowledge: HostKnowledge, terms: AdmitTerms = {}) {
    super(vm, knowledge, TRANSITIONS);
    this.#terms = terms;
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<boolean> {
    switch (phase) {
      case 'new':
        return this.#terms.isRepeated
          ? this.#check()
          : this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp':
        return this.#check();
      case 'checking':
        assert(input.type === 'admitted', 'a check that has not failed admits the VM');
        return this.succeed(input.hasNoWarnings);
    }
  }

  #check(): VmEffects<boolean> {
    const spec = this.knowledge.bootSpec(this.vm, this.knowledge.self);
    if (!spec.ok) return this.fail(spec.error);
    const { isRepeated } = this.#terms;
    return this.enter('checking', {
      type: 'check',
      spec: withConsent(spec.value, this.#terms),
      isRepeated,
    });
  }
}
