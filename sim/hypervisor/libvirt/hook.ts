/** The hook that an agent installs in libvirt. It stays when the agent is gone, and then refuses. */
import type { DomainHook, DomainStartQuery } from '../../../src/ports/domains.ts';
import { type Completion, succeeded } from '../../../src/util/errors.ts';
import type { HostGuests } from '../host-guests.ts';
import { refusal } from './domain.ts';

const ANSWER_WITHIN_US = 30_000_000;
const PIPE_US = [500, 8_000] as const;

type Answer = (question: DomainStartQuery, done: Completion<void>) => void;

export class SimHook implements DomainHook {
  readonly #guests: HostGuests;
  #uuids: readonly string[] = [];
  #answer: Answer | null = null;

  constructor(guests: HostGuests) {
    this.#guests = guests;
    guests.host.whenCrashed(() => {
      this.#answer = null;
    });
  }

  /** Every modelled domain is one of the cluster's VMs, so the part for other domains is left out. */
  readonly isInstalled = false;

  reserve(): void {}

  guardedUuids(): readonly string[] {
    return this.#uuids;
  }

  guardDomains(uuids: readonly string[], done: Completion<void>): void {
    this.#guests.answer(done, () => {
      this.#uuids = uuids;
      return succeeded(undefined);
    });
  }

  answerStartQueries(answer: Answer): () => void {
    this.#answer = answer;
    return () => {
      this.#answer = null;
    };
  }

  /** What libvirt does before it gives a domain a QEMU. */
  run(question: DomainStartQuery, done: Completion<void>): void {
    if (!this.#uuids.includes(question.uuid)) return done(succeeded(undefined));
    const silence = refusal('the agent does not answer');
    const answer = this.#answer;
    if (answer === null) return done(silence);
    let isOver = false;
    const end: Completion<void> = (outcome) => {
      if (!isOver) done(outcome);
      isOver = true;
    };
    const { world, name } = this.#guests.host;
    world.schedule(world.nowUs + ANSWER_WITHIN_US, 'hook', name, null, () => end(silence));
    this.#guests.later(PIPE_US, () => answer(question, end));
  }
}
