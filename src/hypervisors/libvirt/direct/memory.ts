/** Chooses the data path for a running domain's RAM. */

import type {
  MemoryPath,
  MigrationRequestOptions,
  OutgoingMigration,
  OutgoingOptions,
} from '../../../ports/hypervisor.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import { checkMayGain, deviceObstacle } from '../../../protocols/libvirt/direct/backing.ts';
import type { RamTerms } from '../../../protocols/libvirt/direct/terms.ts';
import { unholdable } from '../../../protocols/migration/unholdable.ts';
import { chooseDataPath } from '../../../protocols/vmm/source/data-path.ts';
import { checkNestingAtStart, nestingObstacle } from '../../../protocols/vmm/source/nesting.ts';
import { call, type Steps } from '../../../util/steps.ts';
import { talk } from '../../vmm/run-dialogue.ts';
import { DirectDomainOutgoing, type DirectParts, type OpenDevices } from './outgoing.ts';

export interface DescribedRam {
  readonly launch: RamTerms;
  /** The size of the shared RAM with its memory modules, if it is offered for the direct path. */
  readonly memoryBytes: number | null;
}

export class DomainMemory {
  readonly #parts: DirectParts;
  #path: MemoryPath | null;

  /** A domain that is arriving on the direct path needs no probe, which would delay its verification. */
  constructor(parts: DirectParts, arrivesDirectly: boolean) {
    this.#path = arrivesDirectly ? { dataPath: 'direct', reason: null } : null;
    this.#parts = parts;
  }

  /** The data path as of the last `describe`. */
  get path(): MemoryPath | null {
    return this.#path;
  }

  *describe(domain: XmlElement, wishes: MigrationRequestOptions): Steps<DescribedRam> {
    const { ram, process } = this.#parts;
    const { hold = false, sharedRam, mayGoDirect = () => true } = wishes;
    if (sharedRam) checkMayGain(domain);
    const shared = ram.find(process.reference.pid);
    const nesting = yield* talk(process, nestingObstacle());
    const obstacle =
      shared === null
        ? 'its RAM is not shared'
        : (deviceObstacle(domain) ??
          nesting ??
          (yield* call<string | null>((done) => ram.obstacle(process, done))));
    const facts = { obstacle, isFlagOn: mayGoDirect, mayPostcopy: false, prepared: null };
    this.#path = chooseDataPath(facts).memory;
    const { reason } = this.#path;
    if (hold && reason !== null) throw unholdable(process.reference.name, reason);
    const offered = reason === null ? shared : null;
    return {
      launch: {
        ramLayout: offered?.layout ?? null,
        gainsSharedRam: sharedRam === true,
        declinesSharedRam: sharedRam === false,
        isMerged: ram.isMerged(process.reference.pid),
        isNesting: nesting !== null,
      },
      memoryBytes: offered?.sizeBytes ?? null,
    };
  }

  *openDirect(options: OutgoingOptions, openDevices: OpenDevices): Steps<OutgoingMigration> {
    const { process } = this.#parts;
    const mayNest = yield* talk(process, checkNestingAtStart(process.reference.name));
    const outgoing = new DirectDomainOutgoing(this.#parts, options, mayNest);
    return yield* call<OutgoingMigration>((done) => outgoing.open(openDevices, done));
  }
}
