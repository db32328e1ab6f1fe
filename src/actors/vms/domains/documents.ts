/** What the log keeps of unmanaged domains: each host's list of them, and which must stay unmanaged. */

import { z } from 'zod';
import type { DepartedDomain, ReportedDomain } from '../../../ports/domains.ts';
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

interface DepartureReport {
  /** The run of the agent that wrote it. */
  readonly bootCount: number;
  readonly domains: readonly DepartedDomain[];
}

/** One for each host that has been shut down. */
const DEPARTURE_KIND: DocumentKind<DepartureReport> = {
  prefix: 'departed/',
  purpose: 'upkeep',
  schema: z.object({
    bootCount: amount,
    domains: z.array(z.object({ name: z.string(), uuid: z.guid(), disks: z.array(z.string()) })),
  }),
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
  readonly #departures: Shelf<DepartureReport>;
  readonly #exemptions: Shelf<StoredExemption>;

  constructor(dependencies: ShelfDependencies) {
    this.#dependencies = dependencies;
    this.#reports = new Shelf(dependencies, REPORT_KIND);
    this.#departures = new Shelf(dependencies, DEPARTURE_KIND);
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
    for (const shelf of [this.#reports, this.#departures]) {
      const formerHost = [...shelf.names()].find((host) => !applied.machine.hosts.has(host));
      if (formerHost !== undefined) return shelf.put(formerHost, null, done);
    }
    done(succeeded(undefined));
  }

  departureReportOf(host: string): readonly DepartedDomain[] | null {
    const report = this.#departures.get(host);
    const { bootCount } = this.#dependencies.applied.machine.lastBootOf(host) ?? {};
    return report !== null && report.bootCount === bootCount ? report.domains : null;
  }

  /** A part of the list would prove nothing, so one that is too long is not written. */
  putDepartureReport(report: DepartureReport, done: Completion<void>): void {
    const fits = JSON.stringify(report).length <= REPORT_CHARS_MAX;
    this.#departures.put(this.#dependencies.self, fits ? report : null, done);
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
