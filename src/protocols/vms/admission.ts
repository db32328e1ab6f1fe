/** Finds the host for a start or a failover, by asking the candidates in the order of placement. */
import { assert } from '../../util/assert.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import type { Cluster, VmFacts } from '../placement/cluster.ts';
import { chooseHost, type HostWish } from './choice.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  type VmEffects,
  type VmInput,
} from './procedure.ts';

export interface Candidate {
  readonly host: string;
  /** If false, the host has yet to be asked. */
  readonly isChosen: boolean;
}

const REFUSALS_SHOWN = 5;

export class HostSearch {
  readonly cluster: Cluster;
  readonly #vm: VmFacts;
  readonly #wish: HostWish;
  readonly #known: HostKnowledge;
  readonly #refusals = new Map<string, DwcpError>();
  /** The hosts that cannot tell. They are the last resort. */
  readonly #uncertain = new Set<string>();

  constructor(vm: VmFacts, cluster: Cluster, wish: HostWish, known: HostKnowledge) {
    this.#vm = vm;
    this.cluster = cluster;
    this.#wish = wish;
    this.#known = known;
  }

  next(): Outcome<Candidate> {
    const avoided = [...(this.#wish.avoided ?? []), ...this.#refusals.keys(), ...this.#uncertain];
    const best = chooseHost(this.#vm, this.cluster, { ...this.#wish, avoided }, this.#known);
    if (best.ok) return succeeded({ host: best.value, isChosen: false });
    const [host] = this.#uncertain;
    if (host !== undefined) return succeeded({ host, isChosen: true });
    return failed(this.#refusal() ?? best.error);
  }

  /** Takes the answer to the action `admit`. */
  answered(host: string, answer: VmInput): Outcome<Candidate> {
    assert(answer.type === 'admitted' || answer.type === 'refused', 'a host admits or refuses');
    if (answer.type === 'admitted' && answer.isCertain) return succeeded({ host, isChosen: true });
    // An older release rejects the question itself.
    if (answer.type === 'admitted' || answer.error.code === 'ERR_DWCP_USAGE')
      this.#uncertain.add(host);
    else {
      this.#uncertain.delete(host);
      this.#refusals.set(host, answer.error);
    }
    return this.next();
  }

  #refusal(): DwcpError | null {
    const [first] = this.#refusals.values();
    if (first === undefined) return null;
    const reasons = [...this.#refusals]
      .slice(0, REFUSALS_SHOWN)
      .map(([host, { message }]) => `on ${host}: ${message}`);
    const what = `"${this.#vm.name}" cannot start ${reasons.join('; nor ')}`;
    return new DwcpError(first.code, what, first.hint === null ? {} : { hint: first.hint });
  }
}

type Phase = 'catchingUp' | 'checking';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp'],
  catchingUp: ['checking', 'ended'],
  checking: ['ended'],
  ended: [],
};

/** A candidate's part. It judges the definition in the log, so it takes no peer's word for anything. */
export class CheckBoot extends Procedure<Phase, boolean> {
  constructor(vm: string, known: HostKnowledge) {
    super(vm, known, TRANSITIONS);
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<boolean> {
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp': {
        const spec = this.known.bootSpec(this.vm, this.known.self);
        if (!spec.ok) return this.fail(spec.error);
        return this.enter('checking', { type: 'check', spec: spec.value });
      }
      case 'checking':
        assert(input.type === 'admitted', 'a check that has not failed admits the VM');
        return this.succeed(input.isCertain);
    }
  }
}
