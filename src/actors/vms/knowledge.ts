/**
 * Gives the state machines of `protocols/vms/` read access to this host's copy of the replicated
 * log, and to what it knows about the other hosts.
 */

import { deviceIdOf } from '../../hypervisors/vmm/definition.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import type { VmHostServices } from '../../ports/vms.ts';
import { absentHosts } from '../../protocols/ownership/recovery-record.ts';
import { type DomainKnowledge, homeHostOf } from '../../protocols/vms/domains/knowledge.ts';
import { undefinedVmError } from '../../protocols/vms/errors.ts';
import type { HostChoice, HostKnowledge } from '../../protocols/vms/procedure.ts';
import type { LeaseExpiry } from '../../protocols/vms/protection/expiry.ts';
import {
  type ProtectionObstacle,
  protectionObstacle,
} from '../../protocols/vms/protection/obstacles.ts';
import type { ArrivalFacts } from '../../protocols/vms/restart/lost-arrival.ts';
import { failed, type Outcome, succeeded } from '../../util/errors.ts';
import { toDwcpError } from '../../util/promised.ts';
import { attempt } from '../../util/steps.ts';
import type { Shelf, ShelfDependencies } from '../consensus/shelf.ts';
import { writableDisksOfSpec } from '../definitions/defined-disks.ts';
import { type Definition, vmFactsOfSpec } from '../definitions/definition.ts';
import type { VmEndReports } from '../node/custody/end-reports.ts';
import type { SpawnedPlacement } from '../placement/spawn.ts';
import type { NodeView } from '../view/view.ts';
import type { HostVolumes } from '../volumes/volumes.ts';
import type { VmAdopter } from './adoption.ts';
import { type DiskLocationFacts, hostWithCurrentDisks, resolveBootSpec } from './boot-spec.ts';
import { hostBoundStateOf } from './host-bound-state.ts';

export interface KnowledgeDependencies extends Pick<ShelfDependencies, 'self' | 'applied'> {
  readonly clock: Clock;
  readonly ownership: Ownership;
  readonly view: NodeView;
  readonly adoption: VmAdopter;
  readonly ports: VmHostServices;
  readonly volumes?: HostVolumes | undefined;
  readonly endReports: VmEndReports | null;
}

export function diskLocationFacts({
  self,
  applied,
  ports,
  volumes,
}: KnowledgeDependencies): DiskLocationFacts {
  return {
    self,
    machine: applied.machine,
    lastImageEpoch: ports.lastImageEpoch,
    volumes: volumes?.registry,
  };
}

export function arrivalFactsOf(knowledge: HostKnowledge, ports: VmHostServices): ArrivalFacts {
  return {
    knowledge,
    diskNameOf: deviceIdOf,
    imageRecordsOf: (vm) => {
      const records = attempt(() => ports.imageRecordsOf?.(vm) ?? []);
      return records.ok ? records.value : [];
    },
  };
}

export function hostKnowledge(
  dependencies: KnowledgeDependencies & { readonly placement: SpawnedPlacement },
  definitions: Shelf<Definition>,
  domains: DomainKnowledge,
  leaseExpiry: LeaseExpiry,
  hostChoices: ReadonlyMap<string, HostChoice>,
): HostKnowledge {
  const { self, applied, ownership, view } = dependencies;
  const isDead = (host: string): boolean =>
    host !== self && view.unhealthyHosts.get(host) === 'dead' && !view.links.has(host);
  const fromDefinition = <T>(vm: string, derive: (definition: Definition) => T): Outcome<T> => {
    const definition = definitions.get(vm);
    if (definition === null) return failed(undefinedVmError(vm));
    // A definition comes from another host, so an invalid one must not crash this actor.
    try {
      return succeeded(derive(definition));
    } catch (error) {
      return failed(toDwcpError(error));
    }
  };
  const isProtectionWanted = (vm: string): boolean => definitions.get(vm)?.wantsProtection === true;
  const protectionObstacleOf = (vm: string): ProtectionObstacle | null => {
    const state = hostBoundStateOf(vm, definitions.get(vm), diskLocationFacts(dependencies));
    return protectionObstacle(vm, state, applied.machine);
  };
  return {
    self,
    domains,
    log: () => applied.machine,
    group: () => ownership.group(),
    settings: () => view.settings(),
    // The log may be wrong about what a host that missed a recovery owns, so nothing fails over.
    deadHosts: () => {
      const absent = absentHosts(applied.machine);
      const deadHosts = [...view.unhealthyHosts.keys()].filter(
        (host) => isDead(host) && !absent.includes(host),
      );
      // A host that could not connect to this one may be healthy.
      return view.credentialsExpireWithin(0) ? [] : deadHosts;
    },
    isLinkUpTo: (host) => view.links.has(host),
    isDrained: (host) => view.isDrained(host),
    isShuttingDown: () => view.shutdownStage !== null,
    hostRecordOf: (host) => view.hostRecordOf(host),
    hasAutostart: (vm) => definitions.get(vm)?.autostart === true,
    canFailOver: (vm) => view.canFailOver(vm),
    isProtectionWanted,
    protectionObstacleOf,
    isProtected: (vm) => isProtectionWanted(vm) && protectionObstacleOf(vm) === null,
    expiredRenewalOf: (vm) => {
      // As of the last poll, a target would often refuse the leader's first attempt.
      leaseExpiry.poll(dependencies.clock.nowUs());
      return leaseExpiry.expiredRenewalOf(vm);
    },
    bootId: dependencies.ports.bootId ?? null,
    unloggedRunEnds: () => dependencies.endReports?.pending ?? new Map(),
    isStartingOrAdopting: (vm) => dependencies.adoption.opening.has(vm),
    needsPreparation: () => view.embedderPreparations.isPreparationNeeded(),
    isMigrating: (vm) => dependencies.adoption.isMigrating(vm),
    hasProcess: (vm) => view.guests.has(vm) || view.unresponsivePidByVm.has(vm),
    isDefined: (vm) => definitions.document(vm) !== undefined,
    specOf: (vm) => definitions.get(vm)?.spec ?? null,
    disksOf: writableDisksOfSpec,
    volumeRecordOf: (vm) => dependencies.volumes?.registry.trustedRecordOf(vm) ?? null,
    needsOf: (vm) =>
      fromDefinition(vm, (definition) => ({
        facts: vmFactsOfSpec(vm, definition.spec),
        diskHost: hostWithCurrentDisks(vm, definition, diskLocationFacts(dependencies)),
        ...(definition.spec.kind === 'libvirt' && {
          home: homeHostOf(definition.spec, ownership.history(vm)),
        }),
      })),
    ownFacts: () => dependencies.placement.ownFacts(dependencies.clock.nowUs()),
    rules: () => dependencies.placement.rules.all(),
    hostChoices: () => [...hostChoices.values()],
    bootSpec: (vm, host) =>
      fromDefinition(vm, (each) =>
        resolveBootSpec(vm, each, host, diskLocationFacts(dependencies)),
      ),
    bootInputsVersion: (vm) =>
      `${definitions.document(vm)?.revision} ${ownership.history(vm)?.revision ?? 0}`,
  };
}
