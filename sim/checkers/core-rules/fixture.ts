/**
 * Some guards of a host matter only in a race that few runs meet. A stage puts the shipped core into
 * that race directly, on a scratch copy of a state that the log has reached.
 */
import type { GroupView } from '../../../src/api.ts';
import type { RunEnding } from '../../../src/ports/ownership/wanted.ts';
import type { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { buildStartNonce } from '../../../src/protocols/ownership/start-nonce.ts';
import {
  type Cluster,
  EMPTY_HOST,
  EMPTY_VM,
  type VmFacts,
} from '../../../src/protocols/placement/cluster.ts';
import type {
  HostKnowledge,
  VmAction,
  VmInput,
  VmProcedureCore,
} from '../../../src/protocols/vms/procedure.ts';
import { DwcpError, type ErrorCode, succeeded } from '../../../src/util/errors.ts';
import { memorySpec } from '../../operations/site/catalog.ts';
import { BYSTANDER, LogFixture, NEWCOMER } from '../log-rules/fixture.ts';

export type CoreRules = Readonly<Record<string, (fixture: () => CoreFixture) => void>>;

/** The host whose core is tried, the host that runs the VM at first, and a third. */
export const SELF: string = NEWCOMER;
export const OWNER: string = BYSTANDER;
export const THIRD = 'third';
export const GIB: number = 2 ** 30;

/** Lets a rule act just before an action is answered, or give another answer. */
type Interference = (action: VmAction) => VmInput | undefined;

export interface ProcedureRun {
  readonly actions: readonly VmAction[];
  /** The types of the actions, in order. */
  readonly steps: string;
  readonly isOk: boolean;
}

export class CoreFixture extends LogFixture {
  /** Rules overwrite its fields, and the core sees that at its next step. */
  readonly known: { -readonly [K in keyof HostKnowledge]: HostKnowledge[K] };
  group: GroupView;
  dead: readonly string[] = [];
  cluster: Cluster;

  constructor(original: OwnershipMachine, vm: string, real: HostKnowledge) {
    super(original, vm);
    this.accepts({ type: 'join', host: THIRD });
    this.bootOwner();
    this.restartOn(OWNER);
    this.accepts({ type: 'ran', ...this.run, images: [] });
    this.log.wantedVmStates.forget(vm);
    this.log.histories.onHostStarted(this.log.histories.get(vm)?.claimedFrom ?? '');
    const group = real.group();
    const cluster = { ...group.cluster, isOutvoted: false };
    const consensus = { ...group.consensus, engine: this.log.eraVoting.era.engine };
    this.group = { ...group, leader: SELF, consensus, cluster };
    this.cluster = this.clusterOf({ [SELF]: [], [THIRD]: [] });
    this.known = {
      self: SELF,
      domains: real.domains,
      isMigrating: () => false,
      log: () => this.log,
      group: () => this.group,
      settings: real.settings,
      deadHosts: () => this.dead,
      isLinkUpTo: (host) => !this.dead.includes(host),
      isDrained: () => false,
      isShuttingDown: () => false,
      hostRecordOf: () => null,
      hasAutostart: () => false,
      canFailOver: (name) => name === vm,
      isProtectionWanted: () => false,
      protectionObstacleOf: () => null,
      isProtected: () => false,
      expiredRenewalOf: () => null,
      bootId: 'this boot',
      unloggedRunEnds: () => new Map(),
      hasProcess: () => false,
      isStartingOrAdopting: () => false,
      isDefined: (name) => name === vm,
      specOf: () => null,
      disksOf: () => [],
      volumeRecordOf: () => null,
      needsOf: (name) => succeeded({ facts: factsOf(name), diskHost: null }),
      ownFacts: () => ({ ...EMPTY_HOST, name: SELF, memoryBytes: 8 * GIB }),
      rules: () => this.cluster.rules,
      hostChoices: () => [],
      bootSpec: () => succeeded(memorySpec(0)),
      bootInputsVersion: () => 'first',
    };
  }

  /** The agent of `OWNER` starts. */
  bootOwner(): void {
    const bootCount = (this.log.lastBootOf(OWNER)?.bootCount ?? 0) + 1;
    this.accepts({
      type: 'begin',
      host: OWNER,
      bootCount,
      nonce: buildStartNonce('0', `${bootCount}`),
    });
  }

  /** The VM gets a new epoch on `host`. */
  restartOn(host: string): void {
    this.accepts({ type: 'unregister', ...this.run });
    this.accepts({ type: 'register', vm: this.vm, host });
  }

  end(ending: RunEnding): void {
    this.accepts({ type: 'ended', ...this.run, ending, bootId: this.known.bootId });
  }

  /** Each VM takes 1 GiB, and each host has 8. */
  clusterOf(vmsByHost: Readonly<Record<string, readonly string[]>>): Cluster {
    const hosts = Object.entries(vmsByHost)
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([name, vms]) => {
        const limits = { memoryBytes: 8 * GIB, movesMax: 8 };
        return { ...EMPTY_HOST, ...limits, name, vms: vms.map(factsOf) };
      });
    return { hosts, unresponsiveHosts: [], rules: new Map() };
  }

  /** Runs a procedure to its end. Its proposals go to the scratch log, and its other actions succeed. */
  perform(core: VmProcedureCore<unknown>, interfere: Interference = () => undefined): ProcedureRun {
    const actions: VmAction[] = [];
    for (let input: VmInput = { type: 'begin' }; ; ) {
      const effect = core.step(input).at(-1);
      if (
        effect === undefined ||
        effect.type === 'finish' ||
        effect.type === 'audit' ||
        effect.type === 'publishObstacle' ||
        actions.length > 50
      ) {
        const steps = actions.map(({ type }) => type).join(' ');
        return { actions, steps, isOk: effect?.type === 'finish' && effect.outcome.ok };
      }
      actions.push(effect);
      input = interfere(effect) ?? this.answer(effect);
    }
  }

  answer(action: VmAction): VmInput {
    switch (action.type) {
      case 'survey':
        return { type: 'surveyed', cluster: this.cluster };
      case 'admit':
      case 'check':
        return { type: 'admitted', hasNoWarnings: true };
      case 'fenceOwner': {
        const { host: owner, epoch } = this.run;
        return {
          type: 'fenced',
          proof: { owner, epoch, bootCount: this.log.lastBootOf(owner)?.bootCount },
        };
      }
      case 'propose':
        if (action.command.type === 'claim') this.attestedClaim();
        return this.log.apply(action.command).ok ? { type: 'done' } : failure('ERR_DWCP_NOT_OWNER');
      case 'readDomain': {
        const spec = this.known.domains.get(this.vm)?.spec;
        const state = { isActive: false, autostart: false, snapshots: succeeded(undefined) };
        return { type: 'domainRead', domain: spec ? { ...spec, ...state } : null };
      }
      case 'watchLog':
        return { type: 'timeout' };
      default:
        return { type: 'done' };
    }
  }
}

/** Does `work` while the procedure waits for an action of this type. */
export function interfereDuring(type: VmAction['type'], work: () => unknown): Interference {
  return (action) => void (action.type === type && work());
}

export function failure(code: ErrorCode): { readonly type: 'failed'; readonly error: DwcpError } {
  return { type: 'failed', error: new DwcpError(code, 'staged') };
}

export function has(effects: readonly { readonly type: string }[], type: string): boolean {
  return effects.some((effect) => effect.type === type);
}

function factsOf(name: string): VmFacts {
  return { ...EMPTY_VM, name, memoryBytes: GIB };
}
