/**
 * An operator's commands in callback form. Each validates its input and sends a message to an
 * actor. The public API wraps them in promises, and the simulator calls them directly. Invalid
 * input calls `done` synchronously.
 */

import { z } from 'zod';
import type {
  ClaimReceipt,
  ClaimTerms,
  DifferenceDecision,
  GroupChange,
  GroupMember,
  MigrateOptions,
  MigrationReceipt,
} from '../../api.ts';
import { refuseMisspelledOptions } from '../../hypervisors/qemu/misspelled.ts';
import type { DefinedDomain, DomainOptions, DomainSummary } from '../../ports/domains.ts';
import { NO_RULES, type Plan, type PlanGoal, type VmRules } from '../../ports/placement.ts';
import type { Random } from '../../ports/random.ts';
import type { ShutdownOptions, ShutdownProgress } from '../../ports/shutdown.ts';
import type { HostPort } from '../../ports/transport.ts';
import type { DefinedVm, DefineOptions, StopOptions, VmPlace, VmSpec } from '../../ports/vms.ts';
import type { Cluster } from '../../protocols/placement/cluster.ts';
import { hasBindingRules, ruleRefusalOf } from '../../protocols/placement/manual-migration.ts';
import { Define } from '../../protocols/vms/define.ts';
import { AdoptDomain, ReleaseDomain } from '../../protocols/vms/domains/adopt.ts';
import type { VmProcedureCore } from '../../protocols/vms/procedure.ts';
import { Start } from '../../protocols/vms/start.ts';
import { Stop } from '../../protocols/vms/stop.ts';
import {
  type Completion,
  type DwcpError,
  failed,
  outcomeOf,
  succeeded,
} from '../../util/errors.ts';
import {
  address as addressForm,
  guestName,
  nodeId,
  operatorName,
  path,
} from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import { agentUnavailableError } from '../calls.ts';
import type { GroupChangeMessage } from '../consensus/changes.ts';
import { validateVmSpec } from '../definitions/definition.ts';
import { validateGroupChange } from '../era/proposals.ts';
import type { ActorRef } from '../host/system.ts';
import { type MigrationAndTransferIds, newMigrationIds } from '../ids.ts';
import { discardResumeConflictError } from '../node/custody/claim-errors.ts';
import type { NodeMessage } from '../node/messages.ts';
import { validateGuestName, validateMigrateOptions } from '../options/accept.ts';
import type { PlacementActorMessage } from '../placement/placement.ts';
import { parseRules } from '../placement/rules-json.ts';
import { goalSchema } from '../placement/schemas.ts';
import type { SpawnedPlacement } from '../placement/spawn.ts';
import { validate } from '../schemas.ts';
import type { ShutdownMessage } from '../vms/host-shutdown.ts';
import type { VmSubsystem } from '../vms/spawn.ts';

export interface CommandDependencies {
  readonly self: string;
  readonly random: Random;
  readonly actor: ActorRef<NodeMessage>;
  readonly changes: ActorRef<GroupChangeMessage>;
  readonly placement: SpawnedPlacement;
  readonly vms: VmSubsystem;
}

const differenceDecision = z.enum(['resume', 'discardCopy'], '"resume" or "discardCopy"');

export class NodeCommands {
  readonly #dependencies: CommandDependencies;

  constructor(dependencies: CommandDependencies) {
    this.#dependencies = dependencies;
  }

  /** Stores the VM's definition in the cluster, or removes it if `spec` is null. */
  define(
    vm: string,
    spec: VmSpec | null,
    done: Completion<void>,
    options: DefineOptions = {},
  ): void {
    const { knowledge } = this.#dependencies.vms;
    const autostart = spec !== null && options.autostart === true;
    const accepted = (): VmSpec | null => {
      const checked = spec === null ? null : validateVmSpec(spec);
      if (checked?.kind === 'qemu') refuseMisspelledOptions(checked.args);
      return checked;
    };
    this.#run(() => new Define(validateVmName(vm), accepted(), knowledge, autostart), done);
  }

  definitions(done: Completion<readonly DefinedVm[]>): void {
    this.#dependencies.vms.listings.vms(done);
  }

  adoptDomain(options: DomainOptions, done: Completion<void>): void {
    this.#run(() => {
      validateVmName(options.name);
      validateInput(z.array(path), 'sharedDisks', options.sharedDisks ?? []);
      return new AdoptDomain(options, this.#dependencies.vms.knowledge);
    }, done);
  }

  listLocalDomainNames(
    which: 'all' | 'unmanaged' | 'unmanagedRunning',
    done: Completion<readonly string[]>,
  ): void {
    this.#dependencies.vms.domains.names(which, done);
  }

  domainAllowListError(vm: string): DwcpError | null {
    return this.#dependencies.vms.domains.objectionTo(vm);
  }

  libvirtHookError(): DwcpError | null {
    return this.#dependencies.vms.domains.hookProblem;
  }

  domains(done: Completion<readonly DefinedDomain[]>): void {
    this.#dependencies.vms.listings.domains(done);
  }

  domainSummaries(done: Completion<readonly DomainSummary[]>): void {
    this.#dependencies.vms.listings.domainSummaries(done);
  }

  /**
   * Stops managing a VM, which keeps running. A domain loses its definition in the log too. Any other
   * defined VM stays registered, so that no host starts it.
   */
  release(vm: string, done: Completion<void>): void {
    const { actor, vms } = this.#dependencies;
    if (vms.knowledge.domains.get(vm) !== null)
      return vms.run(new ReleaseDomain(vm, vms.knowledge), done);
    this.#tellOrFail<NodeMessage>(actor, done, () => ({ type: 'release', guestName: vm, done }));
  }

  start(vm: string, options: { readonly host?: string }, done: Completion<VmPlace>): void {
    this.#run(
      () =>
        new Start(validateVmName(vm), options.host ?? undefined, this.#dependencies.vms.knowledge),
      done,
    );
  }

  stop(vm: string, options: StopOptions, done: Completion<VmPlace>): void {
    const { force = false, alreadyOff = false } = options;
    this.#run(
      () => new Stop(validateVmName(vm), { force, alreadyOff }, this.#dependencies.vms.knowledge),
      done,
    );
  }

  claim(
    vm: string,
    operator: string,
    parameters: ClaimTerms,
    done: Completion<ClaimReceipt>,
  ): void {
    const { from, discardCopy, resumeCopy } = parameters;
    if (discardCopy && resumeCopy) return done(failed(discardResumeConflictError()));
    this.#tellOrFail<NodeMessage>(this.#dependencies.actor, done, () => ({
      type: 'claim',
      done,
      guestName: validateGuestName(vm),
      operator: validateInput(operatorName, 'the name of an operator', operator),
      parameters: {
        from: from === undefined ? from : validateInput(nodeId, 'the host', from),
        discardCopy,
        resumeCopy,
      },
    }));
  }

  resolveDifference(vm: string, decision: DifferenceDecision, done: Completion<void>): void {
    this.#tellOrFail<NodeMessage>(this.#dependencies.actor, done, () => ({
      type: 'resolveDifference',
      done,
      guestName: validateGuestName(vm),
      decision: validateInput(differenceDecision, 'the decision', decision),
    }));
  }

  /** Sets the VM's placement rules, or clears them if `rules` is null. */
  setRules(vm: string, rules: VmRules | null, done: Completion<void>): void {
    const accepted = outcomeOf(() => {
      return { name: validateVmName(vm), parsed: parseRules(JSON.stringify(rules ?? NO_RULES)) };
    });
    if (!accepted.ok) return done(accepted);
    const { name, parsed } = accepted.value;
    const isEmpty = JSON.stringify(parsed) === JSON.stringify(NO_RULES);
    this.#dependencies.placement.rules.change(name, () => succeeded(isEmpty ? null : parsed), done);
  }

  /** Closes the host for maintenance, or opens it again. */
  setDrained(host: string, isDrained: boolean, done: Completion<void>): void {
    const name = outcomeOf(() => validateInput(nodeId, 'the host', host));
    if (!name.ok) return done(name);
    this.#dependencies.placement.drains[isDrained ? 'drain' : 'undrain'](name.value, done);
  }

  prepareShutdown(
    { isPowerOff = false }: ShutdownOptions,
    done: Completion<ShutdownProgress>,
  ): void {
    this.#tellOrFail<ShutdownMessage>(this.#dependencies.vms.shutdown, done, () => ({
      type: 'prepare',
      isPowerOff,
      done,
    }));
  }

  /** Asks every host for its resources and its VMs. */
  surveyCluster(done: Completion<Cluster>): void {
    this.#tellOrFail<PlacementActorMessage>(this.#dependencies.placement.actor, done, () => ({
      type: 'survey',
      done,
    }));
  }

  /** Fails if the VM's rules forbid the migration. Without rules to obey, it completes at once. */
  checkRules(vm: string, { to, ignoreRules }: MigrateOptions, done: Completion<void>): void {
    const rules = this.#dependencies.placement.rules.get(vm) ?? NO_RULES;
    if (ignoreRules || !hasBindingRules(rules)) return done(succeeded(undefined));
    this.surveyCluster((cluster) => {
      const refusal = cluster.ok ? ruleRefusalOf(vm, to, cluster.value) : cluster.error;
      done(refusal === null ? succeeded(undefined) : failed(refusal));
    });
  }

  proposePlan(goal: PlanGoal, done: Completion<Plan>): void {
    const hint = 'See the options of a plan with: dwcp evacuate --help';
    this.#tellOrFail<PlacementActorMessage>(this.#dependencies.placement.actor, done, () => {
      return { type: 'propose', goal: validate(goalSchema, goal, 'the goal', hint), done };
    });
  }

  runPlan(planId: string, operator: string, done: Completion<Plan>): void {
    this.#tellOrFail<PlacementActorMessage>(this.#dependencies.placement.actor, done, () => {
      const name = validateInput(operatorName, 'the operator', operator);
      return { type: 'run', planId, operator: name, done };
    });
  }

  cutoverPlan(planId: string, done: Completion<Plan>): void {
    this.#tellOrFail<PlacementActorMessage>(this.#dependencies.placement.actor, done, () => ({
      type: 'cutover',
      planId,
      done,
    }));
  }

  stopPlan(planId: string, done: Completion<Plan>): void {
    this.#tellOrFail<PlacementActorMessage>(this.#dependencies.placement.actor, done, () => ({
      type: 'stop',
      planId,
      done,
    }));
  }

  plans(): readonly Plan[] {
    return this.#dependencies.placement.plans.displayedPlans();
  }

  /**
   * Requests a migration and returns its id. A caller that needs the id before this call can
   * generate `ids` itself.
   */
  migrate(
    vm: string,
    options: MigrateOptions,
    done: Completion<MigrationReceipt>,
    ids: MigrationAndTransferIds = newMigrationIds(this.#dependencies.random),
  ): string {
    this.#tellOrFail<NodeMessage>(this.#dependencies.actor, done, () => ({
      type: 'migrate',
      ...ids,
      mayWait: true,
      done,
      guestName: validateGuestName(vm),
      options: validateMigrateOptions(options),
    }));
    return ids.migrationId;
  }

  cancel(migrationId: string, done: Completion<void>): void {
    this.#tellOrFail<NodeMessage>(this.#dependencies.actor, done, () => ({
      type: 'cancel',
      migrationId,
      done,
    }));
  }

  cutover(migrationId: string, done: Completion<void>): void {
    this.#tellOrFail<NodeMessage>(this.#dependencies.actor, done, () => ({
      type: 'cutover',
      migrationId,
      done,
    }));
  }

  /** Changes the cluster's membership. A host leaves the cluster by removing itself. */
  changeGroup(change: GroupChange, done: Completion<readonly GroupMember[]>): void {
    this.#tellOrFail<GroupChangeMessage>(this.#dependencies.changes, done, () => {
      return { type: 'change', change: validateGroupChange(change), done };
    });
  }

  joinGroup(address: HostPort, done: Completion<readonly GroupMember[]>): void {
    this.#tellOrFail<GroupChangeMessage>(this.#dependencies.changes, done, () => {
      return { type: 'join', address: validateInput(addressForm, 'the address', address), done };
    });
  }

  /** Runs the VM operation that `createOperation` creates. If `createOperation` throws for bad input, `done` fails. */
  #run<T>(createOperation: () => VmProcedureCore<T>, done: Completion<T>): void {
    const accepted = outcomeOf(createOperation);
    if (accepted.ok) this.#dependencies.vms.run(accepted.value, done);
    else done(accepted);
  }

  /**
   * Sends the actor the message that `message` builds. If `message` throws for bad input, or the
   * actor refuses the message, `done` fails.
   */
  #tellOrFail<M>(actor: ActorRef<M>, done: Completion<never>, message: () => M): void {
    const accepted = outcomeOf(message);
    if (!accepted.ok) return done(accepted);
    if (actor.tell(accepted.value) !== 'accepted')
      done(failed(agentUnavailableError(this.#dependencies.self)));
  }
}

function validateVmName(vm: string): string {
  return validateInput(guestName, 'the name of a VM', vm);
}
