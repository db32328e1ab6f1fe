/** What the log keeps of unmanaged domains: each host's list of them, and which must stay unmanaged. */

import { z } from 'zod';
import type { ReportedDomain } from '../../../ports/domains.ts';
import type { Guarded } from '../../../ports/lease.ts';
import type { DomainExemption } from '../../../protocols/vms/domains/knowledge.ts';
import { type Completion, succeeded } from '../../../util/errors.ts';
import { printable } from '../../../util/printable.ts';
import { type DocumentKind, Shelf, type ShelfDependencies } from '../../consensus/shelf.ts';
import { amount, name } from '../../schemas.ts';

/** Enough for about 1,200 domains. Their own host lists the rest too. */
const REPORT_CHARS_MAX = 128 * 1024;
const TEXT_CHARS_MAX = 600;
const EXEMPTIONS_MAX = 4_096;

/** Another host's text is printed to terminals. */
const shortText = z.string().overwrite((text) => printable(text.slice(0, TEXT_CHARS_MAX)));

/** One for each host that has unmanaged domains. */
const REPORT_KIND: DocumentKind<readonly ReportedDomain[]> = {
  prefix: 'unmanaged/',
  purpose: 'upkeep',
  schema: z.array(
    z.object({
      name: shortText,
      uuid: z.guid(),
      state: z.enum(['running', 'paused', 'off']),
      isTransient: z.literal(true).optional(),
      isLeftover: z.literal(true).optional(),
      failure: shortText.optional(),
    }),
  ),
};

export interface StoredExemption extends DomainExemption {
  /** Tells the oldest. */
  readonly serial: number;
}

/** By UUID. */
export const EXEMPTION_KIND: DocumentKind<StoredExemption> = {
  prefix: 'exempt/',
  purpose: 'upkeep',
  schema: z.object({ name: name.nullable(), serial: amount }),
};

export class UnmanagedDomainDocuments {
  readonly #dependencies: ShelfDependencies;
  readonly #reports: Shelf<readonly ReportedDomain[]>;
  readonly #exemptions: Shelf<StoredExemption>;

  constructor(dependencies: ShelfDependencies) {
    this.#dependencies = dependencies;
    this.#reports = new Shelf(dependencies, REPORT_KIND);
    this.#exemptions = new Shelf(dependencies, EXEMPTION_KIND);
  }

  reportOf(host: string): readonly ReportedDomain[] {
    return this.#reports.get(host) ?? [];
  }

  /** Writes only a change. It also drops the report of a host that has left the cluster. */
  putReport(domains: readonly ReportedDomain[], done: Completion<void>): void {
    const { self, applied } = this.#dependencies;
    let chars = 0;
    const fitting = (REPORT_KIND.schema.safeParse(domains).data ?? []).filter((domain) => {
      chars += JSON.stringify(domain).length;
      return chars <= REPORT_CHARS_MAX;
    });
    if (JSON.stringify(fitting) !== JSON.stringify(this.reportOf(self)))
      return this.#reports.put(self, fitting.length === 0 ? null : fitting, done);
    const formerHost = [...this.#reports.names()].find((host) => !applied.machine.hosts.has(host));
    if (formerHost === undefined) done(succeeded(undefined));
    else this.#reports.put(formerHost, null, done);
  }

  exemptionOf(uuid: string): DomainExemption | null {
    return this.#exemptions.get(uuid);
  }

  /** At the limit the oldest goes, but not that of a released domain while there are others. */
  putExemption(
    uuid: string,
    { name, ifHeld }: DomainExemption & Guarded,
    done: Completion<void>,
  ): void {
    const oldestFirst = [...this.#exemptions.all()].sort(([, a], [, b]) => a.serial - b.serial);
    const [evicted] = oldestFirst.find(([, each]) => each.name !== null) ?? oldestFirst[0] ?? [];
    if (evicted !== undefined && oldestFirst.length >= EXEMPTIONS_MAX)
      this.#exemptions.put(evicted, null, () => {});
    const serial = (oldestFirst.at(-1)?.[1].serial ?? 0) + 1;
    // Removing a definition is how an operator makes room in a full log.
    this.#exemptions.put(
      uuid,
      { name, serial },
      (put) => done(!put.ok && put.error.code === 'ERR_DWCP_LIMIT' ? succeeded(undefined) : put),
      { ifHeld },
    );
  }
}
