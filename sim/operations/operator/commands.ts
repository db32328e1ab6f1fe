/** The commands of the command line that change something, as data. */

import { tellCommand } from '../../../src/actors/ask.ts';
import type { SpawnedNode } from '../../../src/actors/assembly/spawn.ts';
import { validateVmSpec } from '../../../src/actors/definitions/definition.ts';
import type { ActorRef } from '../../../src/actors/host/system.ts';
import { type MigrationAndTransferIds, newMigrationIds } from '../../../src/actors/ids.ts';
import { validateMigrateOptions } from '../../../src/actors/options/accept.ts';
import { storeRules } from '../../../src/actors/placement/rules-json.ts';
import type {
  ClaimReceipt,
  ClaimTerms,
  GroupChange,
  GroupMember,
  MigrationReceipt,
} from '../../../src/api.ts';
import type { DomainOptions } from '../../../src/ports/domains.ts';
import type { MigrateOptions } from '../../../src/ports/migration.ts';
import type { Plan, PlanGoal, VmRules } from '../../../src/ports/placement.ts';
import type { Backup, RecoveryReport, RestoreReport } from '../../../src/ports/recovery.ts';
import type { SettingValue } from '../../../src/ports/settings.ts';
import type { ShutdownProgress } from '../../../src/ports/shutdown.ts';
import type { VmPlace, VmSpec } from '../../../src/ports/vms.ts';
import type { SettingKey } from '../../../src/protocols/settings/table.ts';
import { Define } from '../../../src/protocols/vms/define.ts';
import { AdoptDomain } from '../../../src/protocols/vms/domains/adopt.ts';
import { SetProtection } from '../../../src/protocols/vms/protection/protect.ts';
import { Resume } from '../../../src/protocols/vms/resume.ts';
import { Start } from '../../../src/protocols/vms/start.ts';
import { Stop } from '../../../src/protocols/vms/stop.ts';
import type { Completion } from '../../../src/util/errors.ts';
import { runSteps } from '../../../src/util/steps.ts';
import type { SimHost } from '../../world/world.ts';

export type Command =
  | {
      readonly type: 'define';
      readonly vm: string;
      readonly spec: VmSpec | null;
      readonly autostart?: boolean;
    }
  | { readonly type: 'setDrained'; readonly host: string; readonly isDrained: boolean }
  | { readonly type: 'prepareShutdown'; readonly isPowerOff: boolean }
  | { readonly type: 'adoptDomain'; readonly options: DomainOptions }
  | { readonly type: 'setRules'; readonly vm: string; readonly rules: VmRules }
  | { readonly type: 'start'; readonly vm: string; readonly host?: string }
  | { readonly type: 'stop'; readonly vm: string; readonly force: boolean }
  | { readonly type: 'alreadyOff' | 'release' | 'resume'; readonly vm: string }
  | ({ readonly type: 'claim'; readonly vm: string } & ClaimTerms)
  /** Only a held migration has `ids`, because its operator needs them before it ends. */
  | {
      readonly type: 'migrate';
      readonly vm: string;
      readonly options: MigrateOptions;
      readonly ids?: MigrationAndTransferIds;
    }
  | { readonly type: 'cancel' | 'cutover'; readonly migrationId: string }
  | { readonly type: 'proposePlan'; readonly goal: PlanGoal }
  | { readonly type: 'runPlan'; readonly planId: string }
  | { readonly type: 'stopPlan' | 'cutoverPlan'; readonly planId: string }
  | { readonly type: 'recover'; readonly isDryRun: boolean }
  | { readonly type: 'backup' }
  | { readonly type: 'protect'; readonly vm: string; readonly isWanted: boolean }
  | { readonly type: 'suspendFailover' | 'resumeFailover' }
  | { readonly type: 'set'; readonly key: SettingKey; readonly value: SettingValue | null }
  /** What an agent does when it is told to stop. */
  | { readonly type: 'releaseLease' }
  | { readonly type: 'restore'; readonly text: string }
  | { readonly type: 'confirm'; readonly vm: string }
  | { readonly type: 'group'; readonly change: GroupChange };

interface Results {
  readonly recover: RecoveryReport;
  readonly backup: Backup;
  readonly restore: RestoreReport;
  readonly prepareShutdown: ShutdownProgress;
  readonly start: VmPlace;
  readonly claim: ClaimReceipt;
  readonly migrate: MigrationReceipt;
  readonly proposePlan: Plan;
  readonly runPlan: Plan;
  readonly stopPlan: Plan;
  readonly group: readonly GroupMember[];
}

export type ResultOf<T extends Command['type']> = T extends keyof Results ? Results[T] : unknown;

export interface Call {
  readonly host: SimHost;
  readonly command: Command;
  readonly beganUs: number;
}

const OPERATOR = 'ada';

/** Gives the command to its actor, as the public API does once it has checked the input. */
export function send(node: SpawnedNode, command: Command, done: Completion<unknown>): void {
  const { actor, vms, placement, changes, recovery } = node;
  const { knowledge } = vms;
  const tell = <M>(ref: ActorRef<M>, message: NoInfer<M>): void =>
    tellCommand(knowledge.self, ref, message, done);
  switch (command.type) {
    case 'define': {
      const { vm, spec, autostart = false } = command;
      const isAutostart = spec !== null && autostart;
      return vms.run(
        new Define(vm, spec && validateVmSpec(spec), knowledge, { autostart: isAutostart }),
        done,
      );
    }
    case 'setDrained':
      return placement.drains[command.isDrained ? 'drain' : 'undrain'](command.host, done);
    case 'prepareShutdown':
      return tell(vms.shutdown, { ...command, type: 'prepare', done });
    case 'adoptDomain':
      return vms.run(new AdoptDomain(command.options, knowledge), done);
    case 'setRules':
      return storeRules(placement.rules, command.vm, command.rules, done);
    case 'start':
      return vms.run(new Start(command.vm, command.host, knowledge), done);
    case 'stop':
      return vms.run(new Stop(command.vm, command, knowledge), done);
    case 'alreadyOff':
      return vms.run(new Stop(command.vm, { alreadyOff: true }, knowledge), done);
    case 'resume':
      return vms.run(new Resume(command.vm, knowledge), done);
    case 'release':
      return vms.release(command.vm, done);
    case 'claim': {
      const { type, vm, ...parameters } = command;
      return tell(actor, { type, guestName: vm, operator: OPERATOR, parameters, done });
    }
    case 'migrate': {
      const { type, vm, ids = newMigrationIds(node.random) } = command;
      // The operator picks destinations without looking at the rules.
      const options = validateMigrateOptions({ ignoreRules: true, ...command.options });
      return tell(actor, { type, ...ids, guestName: vm, options, mayWait: true, done });
    }
    case 'cutover':
    case 'cancel':
      return tell(actor, { ...command, done });
    case 'proposePlan':
      return tell(placement.actor, { type: 'propose', goal: command.goal, done });
    case 'runPlan':
      return tell(placement.actor, { ...command, type: 'run', operator: OPERATOR, done });
    case 'cutoverPlan':
      return tell(placement.actor, { ...command, type: 'cutover', done });
    case 'stopPlan':
      return tell(placement.actor, { ...command, type: 'stop', done });
    case 'recover':
      return recovery.recover(OPERATOR, command.isDryRun, done);
    case 'protect':
      return vms.run(new SetProtection(command.vm, command.isWanted, knowledge), done);
    case 'suspendFailover':
      return runSteps(vms.clock, vms.suspender.suspend(), done);
    case 'resumeFailover':
      return runSteps(vms.clock, vms.suspender.resume(), done);
    case 'set':
      return node.settings.set(command.key, command.value, done);
    case 'releaseLease':
      return vms.releaseLease(done);
    case 'backup':
      return recovery.backups.take(done);
    case 'restore':
      return recovery.backups.restore(command.text, null, done);
    case 'confirm':
      return recovery.backups.confirmVmsAreOff([command.vm], done);
    case 'group':
      return tell(changes, { ...command, type: 'change', done });
  }
}
