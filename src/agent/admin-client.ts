/**
 * The command line's client for the admin service. Errors from the agent are rethrown as the same
 * `DwcpError`.
 */

import { type Encodable, omitEmpty } from '../actors/admin-wire/messages.ts';
import {
  migrateRequestToWire,
  migrationFromWire,
  moveCheckFromWire,
  progressFromWire,
  receiptFromWire,
} from '../actors/admin-wire/migration-wire.ts';
import type {
  ClaimReceipt,
  ClaimTerms,
  GroupChange,
  GroupMember,
  GuestStatus,
  LinkMode,
  MigrateOptions,
  MigrationProgress,
  MigrationReceipt,
  MigrationStatus,
  MoveCheck,
} from '../api.ts';
import type { DefinedDomain, DomainOptions } from '../ports/domains.ts';
import type {
  GroupMoves,
  HostVerdict,
  PeerForecast,
  Plan,
  PlanGoal,
  VmRules,
} from '../ports/placement.ts';
import type { Backup, RestoreReport } from '../ports/recovery.ts';
import type { FlagStatus, RolloutOrder } from '../ports/rollout.ts';
import type { HostPort } from '../ports/transport.ts';
import { SLOW_PROCESS_WAIT_MS_MAX } from '../ports/vmm/progress.ts';
import type { DefinedVm, VmSpec } from '../ports/vms.ts';
import { DwcpError } from '../util/errors.ts';
import { type AdminCall, type AdminChannel, lazyChannel } from './admin/channel.ts';
import { membersFromWire } from './admin/group-wire.ts';
import type { GrpcChannelOptions } from './admin/grpc-channel.ts';
import { refuseIgnoredOptions, refuseIgnoredPlanOptions } from './admin/known-options.ts';
import {
  adminMethods,
  BACKUP_PART_BYTES,
  type MethodName,
  type Request,
  type Response,
  type UnaryMethodName,
} from './admin/methods.ts';
import {
  forecastFromWire,
  migrationsFromWire,
  planFromWire,
  verdictFromWire,
} from './admin/plan-wire.ts';
import type { RecoveryAnswer, RecoveryRequest } from './admin/recovery.ts';
import { type AgentStatus, guestFromWire, statusFromWire } from './admin/status-wire.ts';
import type { ClusterVm } from './inventory.ts';

const CALL_TIMEOUT_MS = 30_000;
const LIVENESS_PROBE_INTERVAL_MS = 10_000;
/** The agent follows a slow process itself. The rest covers other steps, such as a trial of QEMU. */
const SLOW_CALL_TIMEOUT_MS = SLOW_PROCESS_WAIT_MS_MAX + 120_000;
/** A restore or a confirmation may write thousands of definitions. The agent bounds each write. */
const RESTORE_OR_CONFIRM_TIMEOUT_MS = 600_000;

export class AdminClient {
  readonly #channel: AdminChannel;

  constructor(to: GrpcChannelOptions | AdminChannel) {
    this.#channel = 'call' in to ? to : lazyChannel(() => openGrpcChannel(to));
  }

  async status(): Promise<AgentStatus> {
    return statusFromWire(await this.call('status', {}));
  }

  async guests(): Promise<readonly GuestStatus[]> {
    return (await this.call('listGuests', {})).guests.map(guestFromWire);
  }

  async migrations(): Promise<readonly MigrationStatus[]> {
    return (await this.call('listMigrations', {})).migrations.map(migrationFromWire);
  }

  async checkMove(guest: string, options: MigrateOptions): Promise<MoveCheck> {
    return moveCheckFromWire(
      await this.call('checkMove', await this.#migrateRequest(guest, options)),
    );
  }

  async cancel(migrationId: string): Promise<void> {
    await this.call('cancel', { migrationId });
  }

  async claim(guest: string, parameters: ClaimTerms = {}): Promise<ClaimReceipt> {
    const reply = await this.#callSlow('claim', { ...parameters, guest });
    return { guest, ...omitEmpty(reply, 'isCopyUndecided') };
  }

  async setMaxBandwidth(peer: string, bytesPerSec: number): Promise<void> {
    await this.call('setMaxBandwidth', { peer, bytesPerSec });
  }

  async limitMigration(migrationId: string, bytesPerSec: number): Promise<void> {
    await this.call('limitMigration', { migrationId, bytesPerSec });
  }

  async setLinkMode(peer: string, policy: LinkMode | 'auto'): Promise<void> {
    await this.call('setLinkMode', { peer, policy });
  }

  async groupMembers(): Promise<readonly GroupMember[]> {
    return membersFromWire(await this.call('listGroup', {}));
  }

  async joinGroup(address: HostPort): Promise<readonly GroupMember[]> {
    return membersFromWire(await this.#callSlow('joinGroup', address));
  }

  async changeGroup(change: GroupChange): Promise<readonly GroupMember[]> {
    return membersFromWire(await this.#callSlow('changeGroup', change));
  }

  async startGuest(kind: string, name: string, options: object): Promise<GuestStatus> {
    const optionsJson = JSON.stringify(options);
    return guestFromWire(await this.#callSlow('startGuest', { kind, name, optionsJson }));
  }

  /** Resolves with warnings for the operator. */
  async adoptDomain(options: DomainOptions): Promise<readonly string[]> {
    const request = { ...options, noAutostart: options.autostart === false };
    return (await this.call('adoptDomain', request)).warnings;
  }

  async releaseGuest(guest: string): Promise<void> {
    await this.call('releaseGuest', { guest });
  }

  async proposePlan(goal: PlanGoal): Promise<Plan> {
    const isHeld = goal.hold === true || goal.cutoverAt !== undefined;
    const method = isHeld ? 'proposeHeldPlan' : 'proposePlan';
    const plan = planFromWire(await this.call(method, goal));
    refuseIgnoredPlanOptions(goal, plan.goal);
    return plan;
  }

  async cutoverPlan(id: string): Promise<Plan> {
    return planFromWire(await this.call('cutoverPlan', { id }));
  }

  async runPlan(id: string): Promise<Plan> {
    return planFromWire(await this.call('runPlan', { id }));
  }

  async stopPlan(id: string): Promise<Plan> {
    return planFromWire(await this.call('stopPlan', { id }));
  }

  async moves(): Promise<GroupMoves> {
    return migrationsFromWire(await this.call('listMoves', {}));
  }

  async explain(vm: string): Promise<readonly HostVerdict[]> {
    return (await this.call('explainVm', { vm })).verdicts.map(verdictFromWire);
  }

  async defineVm(vm: string, spec: VmSpec | null, autostart = false): Promise<void> {
    const method = autostart ? 'defineAutostartVm' : 'defineVm';
    await this.call(method, { vm, specJson: JSON.stringify(spec) });
  }

  async clusterVms(): Promise<readonly ClusterVm[]> {
    return JSON.parse((await this.call('listClusterVms', {})).json) as ClusterVm[];
  }

  async setDrained(host: string, isDrained: boolean, goal?: PlanGoal): Promise<void> {
    await this.call('setDrained', { host, isDrained, goal });
  }

  async definedVms(): Promise<readonly (DefinedVm | DefinedDomain)[]> {
    return JSON.parse((await this.call('listDefinedVms', {})).json) as DefinedVm[];
  }

  /** Resolves with the host on which the VM was started. */
  async startVm(vm: string, host = '', stateIsLost = false): Promise<string> {
    return (await this.#callSlow('startVm', { vm, host, stateIsLost })).host;
  }

  async stopVm(vm: string, force = false, alreadyOff = false): Promise<string> {
    const [method, request] = ['stopVm', { vm, force, alreadyOff }] as const;
    return (await (force ? this.#callSlow(method, request) : this.call(method, request))).host;
  }

  /** Suspending waits for the hosts to end their leases. */
  async setFailoverSuspended(isSuspended: boolean): Promise<void> {
    await this.#callSlow(isSuspended ? 'suspendFailover' : 'resumeFailover', {});
  }

  /** Another host may first have to compare the VM's backing files. Resolves with warnings. */
  async setProtection(vm: string, isWanted: boolean): Promise<readonly string[]> {
    if (isWanted) return (await this.#callSlow('protectVm', { vm })).warnings;
    await this.#callSlow('unprotectVm', { vm });
    return [];
  }

  async setRules(vm: string, rules: VmRules | null): Promise<void> {
    const rulesJson = rules === null ? '' : JSON.stringify(rules);
    await this.call('setVmRules', { vm, rulesJson });
  }

  async rules(): Promise<ReadonlyMap<string, VmRules>> {
    const { rules } = await this.call('listVmRules', {});
    return new Map(rules.map(({ vm, rulesJson }) => [vm, JSON.parse(rulesJson) as VmRules]));
  }

  async forecasts(): Promise<readonly PeerForecast[]> {
    return (await this.call('listForecasts', {})).forecasts.map(forecastFromWire);
  }

  /** Applies the rollout request, if one is given, and returns the agent's feature flags. */
  async rollout(order?: RolloutOrder): Promise<readonly FlagStatus[]> {
    const orderJson = order === undefined ? '' : JSON.stringify(order);
    return JSON.parse((await this.call('orderRollout', { orderJson })).flagsJson);
  }

  async recovery<O extends RecoveryRequest>(order: O): Promise<RecoveryAnswer<O['type']>> {
    const timeoutMs = ['restore', 'confirm'].includes(order.type)
      ? RESTORE_OR_CONFIRM_TIMEOUT_MS
      : CALL_TIMEOUT_MS;
    if (order.type === 'backup') return (await this.#downloadBackup(timeoutMs)) as never;
    if (order.type === 'restore') return (await this.#uploadBackup(order.text, timeoutMs)) as never;
    const request = { json: JSON.stringify(order) };
    return JSON.parse((await this.call('orderRecovery', request, timeoutMs)).json);
  }

  async #downloadBackup(timeoutMs: number): Promise<Backup> {
    const parts: Response<'backup'>[] = [];
    await this.#stream('backup', [{}], (part) => parts.push(part), { timeoutMs });
    const text = Buffer.concat(parts.map(({ data }) => Buffer.from(data))).toString();
    return { text, ...JSON.parse(parts.at(-1)?.summaryJson ?? '') };
  }

  async #uploadBackup(text: string, timeoutMs: number): Promise<RestoreReport> {
    const bytes = Buffer.from(text);
    const parts = Array.from({ length: Math.ceil(bytes.length / BACKUP_PART_BYTES) }, (_, at) => ({
      data: bytes.subarray(at * BACKUP_PART_BYTES, (at + 1) * BACKUP_PART_BYTES),
    }));
    return JSON.parse((await this.#ask('restore', parts, { timeoutMs })).json);
  }

  async plans(): Promise<readonly Plan[]> {
    return (await this.call('listPlans', {})).plans.map(planFromWire);
  }

  async migrate(
    guest: string,
    options: MigrateOptions,
    onProgress: (progress: MigrationProgress) => void,
  ): Promise<MigrationReceipt> {
    const isHeld = options.hold === true || options.cutoverAt !== undefined;
    const method = isHeld ? 'migrateHeld' : 'migrate';
    return this.#followMigration(method, await this.#migrateRequest(guest, options), onProgress);
  }

  /** Starts a held migration, and resolves once its copy is current. The agent goes on holding it. */
  async hold(
    guest: string,
    options: MigrateOptions,
    onProgress: (progress: MigrationProgress) => void,
  ): Promise<MigrationProgress | MigrationReceipt> {
    const request = await this.#migrateRequest(guest, { ...options, hold: true });
    return new Promise((resolve, reject) => {
      const stopFollowing = new AbortController();
      const handleProgress = (progress: MigrationProgress): void => {
        if (stopFollowing.signal.aborted) return;
        if (!progress.hold?.isHolding) return onProgress(progress);
        resolve(progress);
        stopFollowing.abort();
      };
      this.#followMigration('migrateHeld', request, handleProgress, stopFollowing.signal).then(
        resolve,
        reject,
      );
    });
  }

  cutover(
    migrationId: string,
    onProgress: (progress: MigrationProgress) => void,
  ): Promise<MigrationReceipt> {
    return this.#followMigration('cutover', { migrationId }, onProgress);
  }

  async #migrateRequest(
    guest: string,
    options: MigrateOptions,
  ): Promise<Encodable<Request<'migrate'>>> {
    await refuseIgnoredOptions(options, 'the agent', () => this.call('listMigrateOptions', {}));
    return migrateRequestToWire(guest, options);
  }

  async #followMigration<M extends 'migrate' | 'migrateHeld' | 'cutover'>(
    method: M,
    request: Encodable<Request<M>>,
    onProgress: (progress: MigrationProgress) => void,
    signal?: AbortSignal,
  ): Promise<MigrationReceipt> {
    let receipt: MigrationReceipt | null = null;
    const onEvent = (event: Response<M>): void => {
      if (event.progress) onProgress(progressFromWire(event.progress));
      if (event.receipt) receipt = receiptFromWire(event.receipt);
    };
    await this.#stream(method, [request], onEvent, { signal });
    return receipt ?? failWithoutAnswer(method);
  }

  close(): void {
    this.#channel.close();
  }

  /** Waits for a VM to start or exit, for as long as the agent answers other calls. */
  #callSlow<M extends UnaryMethodName>(
    method: M,
    request: Encodable<Request<M>>,
  ): Promise<Response<M>> {
    const agentUnresponsive = new AbortController();
    const probe = (): unknown => this.migrations().catch((error) => agentUnresponsive.abort(error));
    const probeTimer = setInterval(probe, LIVENESS_PROBE_INTERVAL_MS);
    const answer = this.call(method, request, SLOW_CALL_TIMEOUT_MS, agentUnresponsive.signal);
    return answer.finally(() => clearInterval(probeTimer));
  }

  /** Calls any RPC that does not stream. The methods above add conversions and longer timeouts. */
  call<M extends UnaryMethodName>(
    method: M,
    request: Encodable<Request<M>>,
    timeoutMs: number = CALL_TIMEOUT_MS,
    signal?: AbortSignal,
  ): Promise<Response<M>> {
    return this.#ask(method, [request], { timeoutMs, signal });
  }

  /** For a method with one response. */
  async #ask<M extends MethodName>(
    method: M,
    requests: readonly Encodable<Request<M>>[],
    limits: CallLimits,
  ): Promise<Response<M>> {
    const responses: Response<M>[] = [];
    await this.#stream(method, requests, (response) => responses.push(response), limits).catch(
      (error) => Promise.reject(limits.signal?.reason ?? error),
    );
    return responses[0] ?? failWithoutAnswer(method);
  }

  #stream<M extends MethodName>(
    method: M,
    requests: readonly Encodable<Request<M>>[],
    onResponse: (response: Response<M>) => void,
    limits: CallLimits,
  ): Promise<void> {
    const { requestSerialize, responseDeserialize } = adminMethods[method];
    return this.#channel.call({
      method,
      requests: requests.map(requestSerialize),
      onResponse: (message) => onResponse(responseDeserialize(message)),
      ...limits,
    });
  }
}

type CallLimits = Pick<AdminCall, 'timeoutMs' | 'signal'>;

async function openGrpcChannel(options: GrpcChannelOptions): Promise<AdminChannel> {
  const { GrpcChannel } = await import('./admin/grpc-channel.ts');
  return new GrpcChannel(options);
}

function failWithoutAnswer(method: MethodName): never {
  throw new DwcpError('ERR_DWCP_PROTOCOL', `the agent ended the call ${method} without an answer`, {
    hint: "See that agent's log for the cause.",
  });
}
