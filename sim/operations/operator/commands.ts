/** The commands of the command line that change something, as data. */

import type { SpawnedNode } from '../../../src/actors/assembly/spawn.ts';
import type { MigrationAndTransferIds } from '../../../src/actors/ids.ts';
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
import type { ShutdownProgress } from '../../../src/ports/shutdown.ts';
import type { VmPlace, VmSpec } from '../../../src/ports/vms.ts';
import type { Completion } from '../../../src/util/errors.ts';
import type { SimHost } from '../../world/host.ts';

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
  | { readonly type: 'alreadyOff' | 'release'; readonly vm: string }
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

export function send(node: SpawnedNode, command: Command, done: Completion<unknown>): void {
  const { commands, recovery } = node;
  switch (command.type) {
    case 'define':
      return commands.define(command.vm, command.spec, done, command);
    case 'setDrained':
      return commands.setDrained(command.host, command.isDrained, done);
    case 'prepareShutdown':
      return commands.prepareShutdown(command, done);
    case 'adoptDomain':
      return commands.adoptDomain(command.options, done);
    case 'setRules':
      return commands.setRules(command.vm, command.rules, done);
    case 'start':
      return commands.start(command.vm, command, done);
    case 'stop':
      return commands.stop(command.vm, command, done);
    case 'alreadyOff':
      return commands.stop(command.vm, { alreadyOff: true }, done);
    case 'release':
      return commands.release(command.vm, done);
    case 'claim':
      return commands.claim(command.vm, OPERATOR, command, done);
    case 'migrate':
      // The operator picks destinations without looking at the rules.
      return void commands.migrate(
        command.vm,
        { ignoreRules: true, ...command.options },
        done,
        command.ids,
      );
    case 'cutover':
      return commands.cutover(command.migrationId, done);
    case 'cancel':
      return commands.cancel(command.migrationId, done);
    case 'proposePlan':
      return commands.proposePlan(command.goal, done);
    case 'runPlan':
      return commands.runPlan(command.planId, OPERATOR, done);
    case 'cutoverPlan':
      return commands.cutoverPlan(command.planId, done);
    case 'stopPlan':
      return commands.stopPlan(command.planId, done);
    case 'recover':
      return recovery.recover(OPERATOR, command.isDryRun, done);
    case 'backup':
      return recovery.backups.take(done);
    case 'restore':
      return recovery.backups.restore(command.text, null, done);
    case 'confirm':
      return recovery.backups.confirmVmsAreOff([command.vm], done);
    case 'group':
      return commands.changeGroup(command.change, done);
  }
}
