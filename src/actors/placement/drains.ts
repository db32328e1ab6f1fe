/** Hosts that are closed for maintenance, as documents in the replicated log. */
import { z } from 'zod';
import type { DrainOptions } from '../../ports/placement.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import { OWNERSHIP_LIMITS } from '../../protocols/ownership/state.ts';
import type { Cluster } from '../../protocols/placement/cluster.ts';
import { withDefaults } from '../../protocols/placement/goal-defaults.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { type DocumentKind, Shelf, type ShelfDependencies } from '../consensus/shelf.ts';
import { validate, vmNameSchema } from '../schemas.ts';
import { drainOptionsSchema } from './schemas.ts';

interface Drain {
  readonly isDrained: boolean;
  /** The VMs that the host had. They are kept after it reopens, so that a failed return can be repeated. */
  readonly vms: readonly string[];
  /** Kept like `vms`. Absent if there were none. */
  readonly options?: DrainOptions | undefined;
  /** The host is permanently closed: it is there only to vote. */
  readonly isWitness?: boolean | undefined;
}

const DRAIN_DOCUMENT_KIND: DocumentKind<Drain> = {
  prefix: 'drained/',
  purpose: 'drain',
  schema: z.object({
    isDrained: z.boolean(),
    vms: z.array(vmNameSchema).max(OWNERSHIP_LIMITS.vms),
    isWitness: z.boolean().optional(),
    // An option that this release cannot read must not open the host.
    options: drainOptionsSchema.optional().catch(undefined),
  }),
  eventOf: (host, before, after) => {
    const isDrained = after?.isDrained === true;
    if (isDrained === (before?.isDrained === true)) return null;
    return { kind: isDrained ? 'drain' : 'restore', host };
  },
  // Voters agree on a drain even if a VM came or went between their commands.
  isEquivalentDraft: (ownDocument, draft) =>
    ownDocument.isDrained === draft.isDrained &&
    ownDocument.isWitness === draft.isWitness &&
    optionsTextOf(ownDocument) === optionsTextOf(draft),
};

const OPTIONS_HINT = 'See the options of a drain with: dwcp host drain --help';

type DrainsDependencies = ShelfDependencies & Pick<Cluster, 'stoppedVms'>;

export class Drains {
  readonly #drainShelf: Shelf<Drain>;
  readonly #dependencies: DrainsDependencies;

  constructor(dependencies: DrainsDependencies) {
    this.#drainShelf = new Shelf(dependencies, DRAIN_DOCUMENT_KIND);
    this.#dependencies = dependencies;
  }

  has(host: string): boolean {
    return this.#drainShelf.get(host)?.isDrained === true;
  }

  /** The VMs that `host` had when it was last drained. */
  vmsAtLastDrain(host: string): readonly string[] {
    return this.#drainShelf.get(host)?.vms ?? [];
  }

  optionsOfLastDrain(host: string): DrainOptions {
    return this.#drainShelf.get(host)?.options ?? {};
  }

  drain(host: string, done: Completion<void>, submittedOptions: DrainOptions = {}): void {
    const newOptions = validate(drainOptionsSchema, submittedOptions, 'the drain', OPTIONS_HINT);
    const nextDrainDocument = (): Outcome<Drain> => {
      const { machine } = this.#dependencies.applied;
      const refusal = refusalToDrain(host, machine);
      if (refusal !== null) return failed(refusal);
      // A repeated drain must not forget the VMs that have left since the first, nor how they left.
      const previous = this.has(host) ? this.#drainShelf.get(host) : null;
      const owned = machine.list().flatMap(({ vm, owner }) => (owner === host ? vm : []));
      const options = withDefaults(newOptions, previous?.options ?? {});
      const stopped =
        (options.includesStopped && this.#dependencies.stoppedVms?.tiedTo(host)) || [];
      const names = new Set([...(previous?.vms ?? []), ...owned, ...stopped]);
      const vms = [...names].slice(0, OWNERSHIP_LIMITS.vms);
      const hasOptions = Object.keys(options).length > 0;
      return succeeded({ ...previous, isDrained: true, vms, ...(hasOptions && { options }) });
    };
    this.#drainShelf.change(host, nextDrainDocument, done);
  }

  isWitness(host: string): boolean {
    return this.#drainShelf.get(host)?.isWitness === true;
  }

  markAsWitness(host: string, done: Completion<void>): void {
    const nextDrainDocument = (): Outcome<Drain> => {
      const { machine } = this.#dependencies.applied;
      const refusal = machine.isHostNeededByVm(host)
        ? witnessHasVmsError(host)
        : refusalToDrain(host, machine);
      if (refusal !== null) return failed(refusal);
      return succeeded({ isDrained: true, vms: [], isWitness: true });
    };
    this.#drainShelf.change(host, nextDrainDocument, done);
  }

  undrain(host: string, done: Completion<void>): void {
    const nextDrainDocument = (): Outcome<Drain | null> => {
      const drain = this.#drainShelf.get(host);
      if (drain !== null)
        return succeeded({ vms: drain.vms, options: drain.options, isDrained: false });
      const refusal = refusalToDrain(host, this.#dependencies.applied.machine);
      return refusal === null ? succeeded(null) : failed(refusal);
    };
    this.#drainShelf.change(host, nextDrainDocument, done);
  }
}

/** The schema puts the keys in its own order. */
function optionsTextOf({ options = {} }: Drain): string {
  return JSON.stringify(drainOptionsSchema.parse(options));
}

function refusalToDrain(host: string, machine: OwnershipMachine): DwcpError | null {
  if (machine.hosts.has(host)) return null;
  return new DwcpError('ERR_DWCP_PEER_UNKNOWN', `no host "${host}" is in the cluster`, {
    hint: 'See the hosts with: dwcp host list',
  });
}

function witnessHasVmsError(host: string): DwcpError {
  const what = `"${host}" cannot become a witness: it has VMs, or their only disks`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `Move them first: dwcp host drain ${host}`,
  });
}
