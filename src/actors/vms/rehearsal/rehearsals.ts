/** Runs this host's rehearsals of failovers: those for the column FAILOVER, and those before a decision. */

import type { Clock } from '../../../ports/clock.ts';
import { hasTiesAcrossHosts } from '../../../protocols/placement/affinity.ts';
import type { Cluster } from '../../../protocols/placement/cluster.ts';
import type { AdmitAnswer, HostKnowledge } from '../../../protocols/vms/procedure.ts';
import { AdmissionAnswers } from '../../../protocols/vms/rehearsal/answers.ts';
import { deathsToRehearse } from '../../../protocols/vms/rehearsal/duties.ts';
import { keepRoomForUrgentVms } from '../../../protocols/vms/rehearsal/keep-room.ts';
import { KeptRoomLimit } from '../../../protocols/vms/rehearsal/kept-room-limit.ts';
import {
  type AskToAdmit,
  rehearseFailover,
  type Verdicts,
  vmsToFailOver,
} from '../../../protocols/vms/rehearsal/rehearse.ts';
import type { Completion, DwcpError } from '../../../util/errors.ts';
import { call, type Steps, sleep } from '../../../util/steps.ts';
import { tellOrFail } from '../../calls.ts';
import type { ShelfDependencies } from '../../consensus/shelf.ts';
import type { SpawnedPlacement } from '../../placement/spawn.ts';
import { RehearsalVerdicts } from './verdicts.ts';

export interface RehearsalDependencies extends ShelfDependencies {
  readonly clock: Clock;
  readonly knowledge: HostKnowledge;
  readonly placement: SpawnedPlacement;
  readonly peers: { readonly isLargeCluster: boolean };
  readonly admit: (
    question: { readonly vm: string; readonly host: string; readonly isRepeated: boolean },
    done: Completion<AdmitAnswer>,
  ) => void;
}

/** A round earns a pause for each host that has had to report, and a longer one if links were opened. */
const PAUSE_PER_LINKED_HOST_US = 250_000;
const PAUSE_PER_OTHER_HOST_US = 1_000_000;
/** So placement takes at most 2 % of the agent's time. */
export const PAUSE_PER_COMPUTING_TIME = 50;
/** Each start of a round of failovers would otherwise ask again about the same urgent VMs. */
const ANSWERS_FOR_STARTS_AGE_US = 5_000_000;
const ADMITTED_FOR_MIGRATION: AdmitAnswer = { type: 'admitted', hasNoWarnings: true };

export class Rehearsals {
  readonly verdicts: RehearsalVerdicts;
  readonly #dependencies: RehearsalDependencies;
  readonly #answers = new AdmissionAnswers();
  readonly #keptRoomLimit: KeptRoomLimit;
  #answersForStarts = { answers: new AdmissionAnswers(), untilUs: 0 };
  #earnedPauseUs = 0;

  constructor(dependencies: RehearsalDependencies) {
    this.#dependencies = dependencies;
    this.verdicts = new RehearsalVerdicts(dependencies, dependencies.knowledge);
    this.#keptRoomLimit = new KeptRoomLimit(
      () => dependencies.knowledge.settings()['fencing.afterMs'],
    );
  }

  /** Brings the verdicts up to date. Returns the pause that this round has earned. */
  *round(): Steps<number> {
    const { knowledge } = this.#dependencies;
    const deaths = deathsToRehearse(knowledge);
    this.#earnedPauseUs = 0;
    this.#answers.age();
    this.verdicts.keepOnly(deaths.flat());
    for (const hosts of deaths) {
      const vms = vmsToFailOver(hosts, knowledge);
      const ownerByVm = new Map(vms.map((vm) => [vm, knowledge.log().get(vm)?.owner]));
      const verdicts = [...(yield* this.#rehearse(vms))];
      for (const host of hosts)
        yield* this.verdicts.record(
          host,
          new Map(verdicts.filter(([vm]) => ownerByVm.get(vm) === host)),
        );
    }
    yield* this.verdicts.forgetRemovedHost();
    return this.#earnedPauseUs;
  }

  /** Why no other host would run this VM alone, or null. Every host is asked afresh. */
  *refusalOf(vm: string): Steps<DwcpError | null> {
    const ask = this.#askWith(new AdmissionAnswers());
    const cluster = yield* this.#survey();
    const verdicts = yield* rehearseFailover([vm], cluster, this.#dependencies.knowledge, ask);
    return verdicts.get(vm) ?? null;
  }

  /** A survey in which the more urgent VMs that wait for a start have their room already. */
  *surveyForAutomaticStart(vm: string, neededHost: string | undefined): Steps<Cluster> {
    const { clock, knowledge } = this.#dependencies;
    const cluster = yield* this.#survey();
    if (clock.nowUs() >= this.#answersForStarts.untilUs)
      this.#answersForStarts = {
        answers: new AdmissionAnswers(),
        untilUs: clock.nowUs() + ANSWERS_FOR_STARTS_AGE_US,
      };
    const ask = this.#askWith(this.#answersForStarts.answers);
    return yield* keepRoomForUrgentVms(vm, neededHost, cluster, knowledge, ask, (urgentVm) =>
      this.#keptRoomLimit.allows(urgentVm, clock.nowUs()),
    );
  }

  /**
   * A large cluster opens links on demand. If the hosts that are linked anyway would run every VM, a
   * failover finds hosts too, and the others need not be asked.
   */
  *#rehearse(vms: readonly string[]): Steps<Verdicts> {
    if (vms.length === 0) return new Map();
    const { knowledge, placement, peers } = this.#dependencies;
    const linked = yield* call<Cluster>(placement.surveyLinkedHosts);
    this.#earnedPauseUs += linked.hosts.length * PAUSE_PER_LINKED_HOST_US;
    const verdicts = yield* this.#place(vms, linked);
    const isSettled = (vm: string): boolean =>
      verdicts.get(vm) === null && !hasTiesAcrossHosts(knowledge.rules().get(vm));
    if (!peers.isLargeCluster || vms.every(isSettled)) return verdicts;
    const all = yield* this.#survey();
    this.#earnedPauseUs += all.hosts.length * PAUSE_PER_OTHER_HOST_US;
    return yield* this.#place(vms, all);
  }

  *#place(vms: readonly string[], cluster: Cluster): Steps<Verdicts> {
    const { clock, knowledge } = this.#dependencies;
    const ask = this.#askWith(this.#answers);
    const startUs = clock.nowUs();
    let waitedUs = 0;
    const verdicts = yield* rehearseFailover(vms, cluster, knowledge, function* (vm, host) {
      const askedUs = clock.nowUs();
      const answer = yield* ask(vm, host);
      waitedUs += clock.nowUs() - askedUs;
      return answer;
    });
    this.#earnedPauseUs += (clock.nowUs() - startUs - waitedUs) * PAUSE_PER_COMPUTING_TIME;
    return verdicts;
  }

  #survey(): Steps<Cluster> {
    const { actor } = this.#dependencies.placement;
    return call<Cluster>((done) => tellOrFail(actor, { type: 'survey', done }, done));
  }

  #askWith(answers: AdmissionAnswers): AskToAdmit {
    const { clock, knowledge, admit } = this.#dependencies;
    // Each further question to a silent host would wait as long.
    const silenceByHost = new Map<string, AdmitAnswer>();
    return function* (vm, host) {
      // The migration's own process has the VM's ports there, and a failover would end it first.
      if (knowledge.log().get(vm)?.migration?.to === host) return ADMITTED_FOR_MIGRATION;
      const question = { vm, host, version: knowledge.bootInputsVersion(vm) };
      const kept = silenceByHost.get(host) ?? answers.find(question);
      if (kept !== null) {
        // Heartbeats must pass between the placements of many VMs.
        yield* sleep(clock, 0);
        return kept;
      }
      const isRepeated = answers.wasAsked(question);
      const answer = yield* call<AdmitAnswer>((done) => admit({ vm, host, isRepeated }, done));
      answers.add(question, answer);
      if (answer.type === 'refused' && answer.error.code === 'ERR_DWCP_PEER_UNREACHABLE')
        silenceByHost.set(host, answer);
      return answer;
    };
  }
}
