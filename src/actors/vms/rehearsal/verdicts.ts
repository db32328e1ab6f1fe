/**
 * The outcome of the last rehearsal of each host's death. It is a document in the log, so that every
 * host has it, also once that host is dead. It is written only when it changes.
 */

import { z } from 'zod';
import type { Clock } from '../../../ports/clock.ts';
import { failoverRefusal } from '../../../protocols/vms/failover.ts';
import { type HostKnowledge, trustsPeers } from '../../../protocols/vms/procedure.ts';
import type { RehearsedVm } from '../../../protocols/vms/protection/survival.ts';
import type { Verdicts } from '../../../protocols/vms/rehearsal/rehearse.ts';
import type { DwcpError } from '../../../util/errors.ts';
import { type Steps, tryCall } from '../../../util/steps.ts';
import { type DocumentKind, Shelf, type ShelfDependencies } from '../../consensus/shelf.ts';

type HostVerdicts = readonly RehearsedVm[];

const REHEARSAL_DOCUMENT_KIND: DocumentKind<HostVerdicts> = {
  prefix: 'rehearsal/',
  purpose: 'upkeep',
  schema: z.array(
    z.object({ vm: z.string(), reason: z.string().optional(), hint: z.string().optional() }),
  ),
};

/** These two keep a document small. */
const EXPLAINED_VMS_MAX = 32;
const TEXT_CHARS_MAX = 800;
/** A hint names amounts of free memory, which change all the time. */
const HINT_REWRITE_INTERVAL_US = 60_000_000;

export class RehearsalVerdicts {
  readonly #knowledge: HostKnowledge;
  readonly #clock: Clock;
  readonly #shelf: Shelf<HostVerdicts>;
  /** What this host has found itself. It counts even if the log does not take it. */
  readonly #ownByHost = new Map<string, { verdicts: HostVerdicts; writtenUs: number }>();
  readonly #indexByVerdicts = new WeakMap<HostVerdicts, ReadonlyMap<string, RehearsedVm>>();

  constructor(dependencies: ShelfDependencies & { clock: Clock }, knowledge: HostKnowledge) {
    this.#knowledge = knowledge;
    this.#clock = dependencies.clock;
    this.#shelf = new Shelf(dependencies, REHEARSAL_DOCUMENT_KIND);
  }

  /** Null if the VM has yet to be in a rehearsal on its present host. One that cannot fail over never is. */
  of(vm: string): RehearsedVm | null {
    const rehearsed = this.#lastVerdictOf(vm);
    const refusal = rehearsed === null ? failoverRefusal(vm, this.#knowledge) : null;
    return refusal === null ? rehearsed : explained(vm, refusal);
  }

  #lastVerdictOf(vm: string): RehearsedVm | null {
    const owner = this.#knowledge.log().get(vm)?.owner ?? '';
    const logged = trustsPeers(this.#knowledge) ? this.#shelf.get(owner) : null;
    const verdicts = this.#ownByHost.get(owner)?.verdicts ?? logged;
    if (verdicts === null) return null;
    if (!this.#indexByVerdicts.has(verdicts))
      this.#indexByVerdicts.set(verdicts, new Map(verdicts.map((each) => [each.vm, each])));
    return this.#indexByVerdicts.get(verdicts)?.get(vm) ?? null;
  }

  *record(host: string, found: Verdicts): Steps<void> {
    const verdicts = toDocument(found);
    const own = { verdicts, writtenUs: this.#ownByHost.get(host)?.writtenUs ?? 0 };
    this.#ownByHost.set(host, own);
    const nowUs = this.#clock.nowUs();
    const keys = ['vm', 'reason'];
    if (nowUs - own.writtenUs >= HINT_REWRITE_INTERVAL_US) keys.push('hint');
    const logged = this.#shelf.get(host) ?? [];
    if (JSON.stringify(verdicts, keys) === JSON.stringify(logged, keys)) return;
    own.writtenUs = nowUs;
    yield* this.#write(host, verdicts.length === 0 ? null : verdicts);
  }

  /** From now on other hosts answer for all but these. */
  keepOnly(hosts: readonly string[]): void {
    for (const host of this.#ownByHost.keys())
      if (!hosts.includes(host)) this.#ownByHost.delete(host);
  }

  *forgetRemovedHost(): Steps<void> {
    const { log, group, self } = this.#knowledge;
    if (group().leader !== self) return;
    const removed = [...this.#shelf.names()].find((host) => !log().hosts.has(host));
    if (removed !== undefined) yield* this.#write(removed, null);
  }

  /** After a failure the next rehearsal finds the difference again. */
  *#write(host: string, verdicts: HostVerdicts | null): Steps<void> {
    if (trustsPeers(this.#knowledge))
      yield* tryCall<void>((done) => this.#shelf.put(host, verdicts, done));
  }
}

function toDocument(verdicts: Verdicts): HostVerdicts {
  let explainedCount = 0;
  return [...verdicts].map(([vm, error]): RehearsedVm => {
    if (error === null) return { vm };
    if (++explainedCount > EXPLAINED_VMS_MAX)
      return { vm, reason: 'no host would run it', hint: 'See the other VMs of its host.' };
    return explained(vm, error);
  });
}

function explained(vm: string, { message, hint }: DwcpError): RehearsedVm {
  return { vm, reason: message.slice(0, TEXT_CHARS_MAX), hint: hint?.slice(0, TEXT_CHARS_MAX) };
}
