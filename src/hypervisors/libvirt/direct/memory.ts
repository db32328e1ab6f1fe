/** Chooses the data path for a running domain's RAM. */

import type {
  MemoryPath,
  MigrationRequestOptions,
  OutgoingMigration,
  OutgoingOptions,
} from '../../../ports/hypervisor.ts';
import type { RamParameters } from '../../../ports/libvirt/launch-data.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import {
  checkMayAddSharedRam,
  memoryDeviceObstacle,
} from '../../../protocols/libvirt/direct/backing.ts';
import { cannotHoldMigrationError } from '../../../protocols/migration/unholdable.ts';
import { chooseDataPath } from '../../../protocols/vmm/source/data-path.ts';
import { checkNestingAtStart, nestingObstacle } from '../../../protocols/vmm/source/nesting.ts';
import { call, type Steps } from '../../../util/steps.ts';
import { qmpSequenceSteps } from '../../vmm/run-qmp-sequence.ts';
import {
  type DeviceStateMigrationOpener,
  DirectDomainOutgoing,
  type DirectPathDependencies,
} from './outgoing.ts';

const PRIVATE_RAM_REASON = 'its RAM is not shared';
const PRIVATE_RAM_REMEDY =
  "A domain gets shared RAM from one migration with --shared-ram, which costs it its transparent huge pages, or from a restart with <hugepages/> and <access mode='shared'/> in its <memoryBacking>.";

export interface SourceRamDescription {
  readonly launch: RamParameters;
  /** The size of the shared RAM with its memory modules, if it is offered for the direct path. */
  readonly memoryBytes: number | null;
}

export class DomainDataPathSelector {
  readonly #dependencies: DirectPathDependencies;
  #memoryPath: MemoryPath | null;

  /** A domain that is arriving on the direct path needs no probe, which would delay its verification. */
  constructor(dependencies: DirectPathDependencies, arrivesOnDirectPath: boolean) {
    this.#memoryPath = arrivesOnDirectPath ? { dataPath: 'direct', reason: null } : null;
    this.#dependencies = dependencies;
  }

  /** The data path as of the last `describe`. */
  get path(): MemoryPath | null {
    return this.#memoryPath;
  }

  /** Sends no QMP command unless the RAM is shared. */
  *choosePath(domain: XmlElement, mayGoDirect = () => true): Steps<MemoryPath> {
    const { ram, process } = this.#dependencies;
    const obstacle =
      ram.find(process.reference.pid) === null
        ? PRIVATE_RAM_REASON
        : (memoryDeviceObstacle(domain) ??
          (yield* qmpSequenceSteps(process, nestingObstacle())) ??
          (yield* call<string | null>((done) => ram.findDirectPathObstacle(process, done))));
    const facts = {
      directPathObstacle: obstacle,
      isDirectMemoryFlagOn: mayGoDirect,
      mayPostcopy: false,
      prepared: null,
    };
    this.#memoryPath = chooseDataPath(facts).memory;
    return this.#memoryPath;
  }

  *describe(domain: XmlElement, options: MigrationRequestOptions): Steps<SourceRamDescription> {
    const { ram, process } = this.#dependencies;
    const { hold = false, sharedRam, mayGoDirect } = options;
    if (sharedRam) checkMayAddSharedRam(domain);
    const { reason } = yield* this.choosePath(domain, mayGoDirect);
    if (hold && reason !== null) {
      const remedy = reason === PRIVATE_RAM_REASON ? PRIVATE_RAM_REMEDY : undefined;
      throw cannotHoldMigrationError(process.reference.name, reason, remedy);
    }
    const offeredRam = reason === null ? ram.find(process.reference.pid) : null;
    const isNesting =
      reason !== null && (yield* qmpSequenceSteps(process, nestingObstacle())) !== null;
    return {
      launch: {
        ramLayout: offeredRam?.layout ?? null,
        gainsSharedRam: sharedRam === true,
        declinesSharedRam: sharedRam === false,
        isMerged: ram.hasKsmMergedPages(process.reference.pid),
        isNesting,
      },
      memoryBytes: offeredRam?.sizeBytes ?? null,
    };
  }

  *openDirect(
    options: OutgoingOptions,
    openDeviceMigration: DeviceStateMigrationOpener,
  ): Steps<OutgoingMigration> {
    const { process } = this.#dependencies;
    const mustRecheckNestedVirt = yield* qmpSequenceSteps(
      process,
      checkNestingAtStart(process.reference.name),
    );
    const outgoing = new DirectDomainOutgoing(this.#dependencies, options, mustRecheckNestedVirt);
    return yield* call<OutgoingMigration>((done) => outgoing.open(openDeviceMigration, done));
  }
}
