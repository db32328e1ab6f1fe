/** Reads many definitions of this host's copy of the log, in slices, because there may be thousands. */
import type { Clock } from '../../ports/clock.ts';
import type { DefinedDomain, DomainSummary } from '../../ports/domains.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import type { VmHistory } from '../../ports/ownership/history.ts';
import type { DefinedVm } from '../../ports/vms.ts';
import { type Completion, succeeded } from '../../util/errors.ts';
import { type InterruptibleWork, mapInterruptibly, runInSlices } from '../../util/slices.ts';
import { runStepsWithoutClock } from '../../util/steps.ts';
import type { Shelf } from '../consensus/shelf.ts';
import { writableDisksOfSpec } from '../definitions/defined-disks.ts';
import { type Definition, vmFactsOfSpec } from '../definitions/definition.ts';
import type { HostDomains } from './domains/domains.ts';

interface ListingDependencies {
  readonly clock: Clock;
  readonly ownership: Ownership;
}

export class VmDefinitionReader {
  readonly #dependencies: ListingDependencies;
  readonly #definitions: Shelf<Definition>;
  readonly #domains: HostDomains;

  constructor(
    dependencies: ListingDependencies,
    definitions: Shelf<Definition>,
    domains: HostDomains,
  ) {
    this.#dependencies = dependencies;
    this.#definitions = definitions;
    this.#domains = domains;
  }

  /** The definitions that are no libvirt domains. */
  vms(done: Completion<readonly DefinedVm[]>): void {
    this.#run(this.#listDefinedVms(), done);
  }

  domains(done: Completion<readonly DefinedDomain[]>): void {
    this.#run(this.#domains.list(), done);
  }

  domainSummaries(done: Completion<readonly DomainSummary[]>): void {
    this.#run(this.#domains.summaries(), done);
  }

  /** Completes once this host has applied everything that was committed before the call. */
  makeCurrent(done: Completion<void>): void {
    const { ownership } = this.#dependencies;
    if (ownership.confirmCurrent === undefined) return this.#definitions.catchUp(done);
    ownership.confirmCurrent((confirmed) => {
      if (confirmed.ok && confirmed.value) done(succeeded(undefined));
      else this.#definitions.catchUp(done);
    });
  }

  /**
   * Catches up with the log for a procedure. That compares its VM with all running ones in one
   * step, so their definitions are parsed here.
   */
  catchUpAndParseDefinitions(done: Completion<void>): void {
    this.#definitions.catchUp((caughtUp) => {
      if (!caughtUp.ok) return done(caughtUp);
      const parseWork = mapInterruptibly(this.#dependencies.ownership.list(), ({ vm }) => {
        const definition = this.#definitions.get(vm);
        return definition && writableDisksOfSpec(definition.spec);
      });
      this.#run(parseWork, (parsed) => done(parsed.ok ? succeeded(undefined) : parsed));
    });
  }

  *#listDefinedVms(): InterruptibleWork<readonly DefinedVm[]> {
    yield* this.#definitions.parseAll();
    const listed = yield* mapInterruptibly(this.#definitions.all(), ([vm, definition]) => {
      const { spec, autostart, unconfirmed } = definition;
      if (spec.kind === 'libvirt') return null;
      const { ownership } = this.#dependencies;
      const owner = ownership.get(vm)?.owner ?? null;
      const lastHost = owner === null && lastHostOf(definition, ownership.history(vm));
      const { memoryBytes } = vmFactsOfSpec(vm, spec);
      const flags = {
        ...(lastHost && { lastHost }),
        ...(autostart && { autostart }),
        ...(unconfirmed && { isUnconfirmed: true }),
      };
      return { vm, spec, owner, memoryBytes, ...flags };
    });
    return listed.filter((each) => each !== null);
  }

  #run<T>(work: InterruptibleWork<T>, done: Completion<T>): void {
    runStepsWithoutClock(runInSlices(this.#dependencies.clock, work), done);
  }
}

/** The last owner may only have claimed the VM, so a local disk counts first. */
function lastHostOf({ images }: Definition, history: VmHistory | null): string | undefined {
  if (images !== null && images.epoch >= (history?.lastEpoch ?? 0)) return images.host;
  return history?.images.find(({ host }) => host !== null)?.host ?? history?.lastOwner;
}
