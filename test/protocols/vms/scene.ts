/** What host a knows, for tests of the cores: b owns the defined VMs v and w. */

import assert from 'node:assert/strict';
import { writableDisksOfSpec } from '../../../src/actors/definitions/defined-disks.ts';
import type { EndReport } from '../../../src/actors/node/custody/end-reports.ts';
import type { DepartedDomain, ReportedDomain } from '../../../src/ports/domains.ts';
import type { GroupView } from '../../../src/ports/group/ownership.ts';
import { NO_RULES, type VmRules } from '../../../src/ports/placement.ts';
import type { VmSpec } from '../../../src/ports/vms.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { EMPTY_HOST, EMPTY_VM } from '../../../src/protocols/placement/cluster.ts';
import { DEFAULT_SETTINGS } from '../../../src/protocols/settings/table.ts';
import type {
  DomainExemption,
  LoggedDomain,
} from '../../../src/protocols/vms/domains/knowledge.ts';
import type {
  HostKnowledge,
  VmEffects,
  VmInput,
  VmProcedureCore,
} from '../../../src/protocols/vms/procedure.ts';
import type { ProtectionObstacle } from '../../../src/protocols/vms/protection/obstacles.ts';
import { DwcpError, failed, succeeded } from '../../../src/util/errors.ts';

export const SPEC: VmSpec = { kind: 'memory', memoryBytes: 2 ** 20, dirtyBytesPerSec: 0 };
export const BEGIN: VmInput = { type: 'begin' };
export const DONE: VmInput = { type: 'done' };
export const ADMITTED: VmInput = { type: 'admitted', hasNoWarnings: true };

export class Scene {
  readonly log: OwnershipMachine = new OwnershipMachine();
  dead: string[] = ['b'];
  leader: string | null = 'a';
  engine: 'raft' | 'pbft' = 'raft';
  isOutvoted = false;
  drained: string[] = [];
  isShuttingDown = false;
  readonly records: Map<string, ReturnType<HostKnowledge['hostRecordOf']>> = new Map();
  hasAutostart = false;
  canFailOver = false;
  expiredRenewalOf: HostKnowledge['expiredRenewalOf'] = () => null;
  isProtectionWanted = false;
  protectionObstacle: ProtectionObstacle | null = null;
  settings = DEFAULT_SETTINGS;
  readonly pendingEnds: Map<string, EndReport> = new Map();
  diskHost: string | null = null;
  /** The hosts whose disks are out of date. */
  stale: string[] = [];
  /** The VMs of which a has a process. */
  processes: string[] = [];
  readonly domains: Map<string, LoggedDomain> = new Map();
  readonly reports: Map<string, readonly ReportedDomain[]> = new Map();
  readonly departures: Map<string, readonly DepartedDomain[]> = new Map();
  readonly exemptions: Map<string, DomainExemption> = new Map();
  adopter: string | null = null;
  starting: string[] = [];
  readonly rules: Map<string, VmRules> = new Map();
  readonly known: HostKnowledge = {
    self: 'a',
    domains: {
      hasLibvirt: () => true,
      get: (vm) => this.domains.get(vm) ?? null,
      vmOfUuid: (uuid) => [...this.domains].find(([, { spec }]) => spec.uuid === uuid)?.[0] ?? null,
      adoptingHostOf: () => this.adopter,
      mayBeLost: () => false,
      isStarting: (vm) => this.starting.includes(vm),
      abandonedLaunchEpoch: () => null,
      mayHaveQemu: () => true,
      isOtherKindRunning: () => false,
      reportOf: (host) => this.reports.get(host) ?? [],
      departureReportOf: (host) => this.departures.get(host) ?? null,
      exemptionOf: (uuid) => this.exemptions.get(uuid) ?? null,
    },
    log: () => this.log,
    group: () => {
      const { leader, engine, isOutvoted } = this;
      return {
        leader,
        voters: ['a', 'b', 'c', 'd'],
        cluster: { isOutvoted },
        consensus: { engine },
      } as unknown as GroupView;
    },
    deadHosts: () => this.dead,
    isLinkUpTo: (host) => !this.dead.includes(host),
    isShuttingDown: () => this.isShuttingDown,
    hostRecordOf: (host) => this.records.get(host) ?? null,
    isDrained: (host) => this.drained.includes(host),
    hasAutostart: () => this.hasAutostart,
    settings: () => this.settings,
    canFailOver: () => this.canFailOver,
    isProtectionWanted: () => this.isProtectionWanted,
    protectionObstacleOf: () => this.protectionObstacle,
    isProtected: () => this.isProtectionWanted && this.protectionObstacle === null,
    expiredRenewalOf: (vm) => this.expiredRenewalOf(vm),
    bootId: 'now',
    unloggedRunEnds: () => this.pendingEnds,
    isStartingOrAdopting: () => false,
    isMigrating: () => false,
    hasProcess: (vm) => this.processes.includes(vm),
    isDefined: () => true,
    specOf: (vm) => this.domains.get(vm)?.spec ?? null,
    disksOf: writableDisksOfSpec,
    volumeRecordOf: () => null,
    needsOf: (name) => succeeded({ facts: { ...EMPTY_VM, name }, diskHost: this.diskHost }),
    ownFacts: () => ({ ...EMPTY_HOST, name: 'a', memoryBytes: 2 ** 30 }),
    rules: () => this.rules,
    hostChoices: () => [],
    bootInputsVersion: () => '',
    bootSpec: (_, host) =>
      this.stale.includes(host)
        ? failed(new DwcpError('ERR_DWCP_LOCAL_DISK', 'out of date'))
        : succeeded(SPEC),
  };

  constructor() {
    for (const vm of ['v', 'w']) this.log.apply({ type: 'register', vm, host: 'b' });
  }

  setPriority(vm: string, priority: VmRules['priority']): void {
    this.rules.set(vm, { ...NO_RULES, priority });
  }

  restartAgent(host: string): void {
    const bootCount = (this.log.lastBootOf(host)?.bootCount ?? 0) + 1;
    assert.ok(this.log.apply({ type: 'begin', host, bootCount, nonce: '' }).ok);
  }
}

/** Builds a survey result from the hosts that answered and the VMs that each runs. */
export function surveyed(running: Readonly<Record<string, readonly string[]>>): VmInput {
  const hosts = Object.entries(running).map(([name, vms]) => {
    const facts = vms.map((vm) => ({ ...EMPTY_VM, name: vm }));
    return { ...EMPTY_HOST, name, memoryBytes: 2 ** 30, vms: facts };
  });
  return { type: 'surveyed', cluster: { hosts, unresponsiveHosts: [], rules: new Map() } };
}

/** One short text for all effects of a step. */
export function shown(effects: VmEffects<unknown>): string {
  const texts = effects.map((effect) => {
    if (effect.type === 'finish') return effect.outcome.ok ? 'ok' : effect.outcome.error.code;
    if (effect.type === 'admit') return `admit ${effect.host}`;
    if (effect.type === 'ask') return `${effect.request.type} ${effect.host}`;
    if (effect.type === 'askAll') return `${effect.request.type} ${effect.hosts}`;
    return effect.type === 'propose' ? effect.command.type : effect.type;
  });
  return texts.join(', ');
}

/** Steps the core through the inputs, and returns a summary of each one's effects. */
export function steps(
  core: VmProcedureCore<unknown>,
  ...inputs: readonly VmInput[]
): readonly string[] {
  return inputs.map((input) => shown(core.step(input)));
}
