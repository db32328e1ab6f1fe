/** The actor that lists this host's libvirt for `DomainDiscovery`, and keeps its report in the log. */

import type { ListedDomain, LocalLibvirt, ReportedDomain } from '../../../ports/domains.ts';
import { AdoptDomain } from '../../../protocols/vms/domains/adopt.ts';
import type {
  DiscoveryEffect,
  DiscoveryInput,
  DomainDiscovery,
} from '../../../protocols/vms/domains/discovery.ts';
import { ReconcileDomain } from '../../../protocols/vms/domains/reconcile.ts';
import { trustsPeers } from '../../../protocols/vms/procedure.ts';
import { type Completion, type Outcome, succeeded } from '../../../util/errors.ts';
import { runSlice } from '../../../util/slices.ts';
import { schedulePoll } from '../../host/poll.ts';
import { receive } from '../../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../../host/system.ts';
import type { Causes } from '../../view/causes.ts';
import type { WatchDependencies } from './watch.ts';

type Message =
  | { readonly type: 'poll' | 'reported' }
  | { readonly type: 'listed'; readonly outcome: Outcome<readonly ListedDomain[]> }
  | { readonly type: 'ended'; readonly key: string; readonly outcome: Outcome<void> };

type Context = ActorContext<Message>;

interface DiscoveryDependencies extends Omit<WatchDependencies, 'writers'> {
  readonly core: DomainDiscovery;
  readonly causes: Causes;
}

const LIST_INTERVAL_US = 2_000_000;

export function domainDiscoveryActor(
  dependencies: DiscoveryDependencies,
): SpawnOptions<DiscoveryActor, Message> {
  return {
    name: 'domain-discovery',
    mailboxLimit: 16,
    initialState: (context) => new DiscoveryActor(dependencies, context),
    behavior: receive,
  };
}

class DiscoveryActor {
  readonly #dependencies: DiscoveryDependencies;
  #isReporting = false;

  constructor(dependencies: DiscoveryDependencies, context: Context) {
    this.#dependencies = dependencies;
    schedulePoll(context, LIST_INTERVAL_US);
  }

  receive(message: Message, context: Context): void {
    const nowUs = context.nowUs();
    switch (message.type) {
      case 'poll':
        return this.#list(context);
      case 'listed':
        schedulePoll(context, LIST_INTERVAL_US);
        if (!message.outcome.ok) return;
        return this.#step({ type: 'listed', domains: message.outcome.value, nowUs }, context);
      case 'ended':
        return this.#step({ ...message, nowUs }, context);
      case 'reported':
        this.#isReporting = false;
    }
  }

  #list(context: Context): void {
    const { ownership, domains, libvirt } = this.#dependencies;
    // Until then a managed domain would look new.
    if (ownership.hasCaughtUp?.() === false || !runSlice(context, domains.parseDefinitions()).done)
      return schedulePoll(context, LIST_INTERVAL_US);
    const done = context.completion<readonly ListedDomain[]>((outcome) => {
      return { type: 'listed', outcome };
    });
    context.effect(() => (libvirt.isPresent() ? libvirt.list(done) : listRunning(libvirt, done)));
  }

  #step(input: DiscoveryInput, context: Context): void {
    for (const effect of this.#dependencies.core.step(input)) this.#perform(effect, context);
  }

  #perform(effect: DiscoveryEffect, context: Context): void {
    const { knowledge, run, warn } = this.#dependencies;
    if (effect.type === 'report') return this.#report(effect.domains, context);
    const { name } = effect;
    if (effect.type === 'warn')
      return context.effect(() =>
        warn({ vm: name, hint: effect.error.hint }, effect.error.message),
      );
    const done = context.completion<void>((outcome) => {
      return { type: 'ended', key: effect.key, outcome };
    });
    if (effect.type === 'adopt') context.effect(() => this.#adopt(name, done));
    else context.effect(() => run(new ReconcileDomain(name, knowledge), done));
  }

  /** No operator waits for the answer, so the journal gets the warning of `dwcp vm adopt`. */
  #adopt(name: string, done: Completion<void>): void {
    const { knowledge, domains, causes, run, warn } = this.#dependencies;
    const endCause = causes.add('adoption', name, { via: 'agent', reason: 'libvirt.adopt is on' });
    run(new AdoptDomain({ name, isAutomatic: true }, knowledge), (adopted) => {
      endCause();
      const objection = adopted.ok ? domains.objectionTo(name) : null;
      if (objection !== null)
        warn(
          { vm: name, hint: objection.hint },
          `other hosts will refuse it: ${objection.message}`,
        );
      done(adopted);
    });
  }

  /** A write that fails is repeated after the next listing. */
  #report(report: readonly ReportedDomain[], context: Context): void {
    const { knowledge, domains } = this.#dependencies;
    if (this.#isReporting || !trustsPeers(knowledge)) return;
    this.#isReporting = true;
    const done = context.completion<void>(() => ({ type: 'reported' }));
    context.effect(() => domains.documents.putReport(report, done));
  }
}

/** Domains outlive a stopped libvirtd. */
function listRunning(libvirt: LocalLibvirt, done: Completion<readonly ListedDomain[]>): void {
  libvirt.activeDomains((active) => {
    if (!active.ok) return done(active);
    done(succeeded(active.value.map(({ name, uuid }) => ({ name, uuid, state: 'running' }))));
  });
}
