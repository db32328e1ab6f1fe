/** What the agent does for each RPC. `service.ts` calls a handler only for an authorized operator. */

import type { X509Certificate } from 'node:crypto';
import type { ServerReadableStream, ServerWritableStream } from '@grpc/grpc-js';
import type { Logger } from 'pino';
import type { AdminRpcs, admin } from '#wire';
import type { Encodable } from '../../actors/admin-wire/messages.ts';
import { migrationToWire, progressToWire } from '../../actors/admin-wire/migration-wire.ts';
import { actorsOf } from '../../actors/assembly/node-actors.ts';
import { specWithoutSecrets } from '../../actors/definitions/secrets.ts';
import { validateGuestName } from '../../actors/options/accept.ts';
import type { DwcpNode } from '../../api/node.ts';
import type { GuestHandle, GuestStatus, LinkMode } from '../../api.ts';
import { libvirtGuest } from '../../hypervisors/libvirt/libvirt-guest.ts';
import type { Credentials } from '../../identity/credentials.ts';
import { bestTrackingBackend } from '../../native.ts';
import type { VmPlace } from '../../ports/vms.ts';
import { splitDirectories } from '../../protocols/settings/table.ts';
import { Resume } from '../../protocols/vms/resume.ts';
import { stoppedVmsTiedTo } from '../../protocols/vms/stopped/host.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError } from '../../util/errors.ts';
import { withSharedDirectories } from '../guest-options.ts';
import { healthOf } from '../health.ts';
import { type ClusterVm, clusterVms, collectHostReports } from '../inventory.ts';
import { type RequestLog, requestLog } from '../log/requests.ts';
import { protectionWarnings } from '../protection-warnings.ts';
import { answerRollout } from '../rollout/wire.ts';
import { survivalOfOwnedVms } from '../survival.ts';
import { vmDetails } from '../vm-details.ts';
import { vmProblemsOf } from '../vm-problems.ts';
import { answerBackup, answerRestore } from './backup.ts';
import { toGrpcFailure } from './error.ts';
import { catchUp, kindsKnownTo, listEvents } from './events.ts';
import type { FollowedMigration } from './follow-cutover.ts';
import { MigrationForwarder } from './forwarding.ts';
import { changeFromWire, membersToWire } from './group-wire.ts';
import { answerLeftovers } from './leftovers.ts';
import type { MethodName, Reply, Request } from './methods.ts';
import {
  drainOptionsFromWire,
  forecastToWire,
  goalFromWire,
  rulesFromWire,
  specFromWire,
} from './plan-wire.ts';
import { answerRecovery, type RecoveryService } from './recovery.ts';
import { answerChangeSetting, answerListSettings } from './settings.ts';
import { statusToWire } from './status-wire.ts';

export interface HandlerOptions extends RecoveryService {
  /** The TLS credentials. When the caller reloads them, the service uses the new ones. */
  readonly credentials: Credentials;
  /** Builds the handle for `node.adopt` from a request. */
  readonly makeGuest: (kind: string, name: string, optionsJson: string) => GuestHandle;
  /** Returns a web UI login link for this operator. Undefined if the agent serves no web UI. */
  readonly openPage?: (operator: string, isRevoked: () => boolean) => string;
  readonly migrations?: MigrationForwarder;
  readonly logger?: Logger;
}

/** The operator's name comes from the certificate, never from the request. */
export type Handler<Input, Output> = (
  input: Input,
  operator: string,
  certificate: X509Certificate,
) => Output | Promise<Output>;

/** One for every RPC of the proto. A handler that streams gets the call instead of the request. */
type Handlers = {
  readonly [M in MethodName]: AdminRpcs[M] extends { responseStream: true }
    ? Handler<ServerWritableStream<Request<M>, Reply<M>>, void>
    : AdminRpcs[M] extends { requestStream: true }
      ? Handler<ServerReadableStream<Request<M>, Reply<M>>, Reply<M>>
      : Handler<Request<M>, Reply<M>>;
};

/** The methods that change a VM, and so are logged, each with the end of "the VM was ...". */
export const VM_ACTIONS: Readonly<Partial<Record<MethodName, string>>> = {
  adoptDomain: 'adopted',
  startGuest: 'taken into the cluster',
  releaseGuest: 'released',
  defineVm: 'defined',
  defineAutostartVm: 'defined with autostart',
  startVm: 'started',
  stopVm: 'stopped',
  resumeVm: 'resumed',
  protectVm: 'marked for protection',
  unprotectVm: 'unprotected',
  claim: 'claimed',
  resumeDifferentVm: 'resumed despite its difference',
  discardKeptCopy: 'rid of its frozen copy',
  deleteLeftovers: 'rid of its leftovers',
  migrate: 'migrated',
  migrateHeld: 'migrated',
};

export function adminHandlers(options: HandlerOptions): Handlers {
  const { node } = options;
  const migrations = options.migrations ?? new MigrationForwarder(node);
  const agentStartedMs = performance.now();
  const proposePlan: Handlers['proposePlan'] = (goal) => node.placement.propose(goalFromWire(goal));
  const migrate: Handlers['migrate'] = (call, operator) =>
    streamMigration(
      call,
      () => migrations.migrate(call.request, operator),
      requestLog(options.logger, VM_ACTIONS.migrate, call.request),
    );
  const listClusterVms = async (): Promise<readonly ClusterVm[]> => {
    // In a large cluster, asking for the migrations opens the links that are closed when idle.
    if (node.peers().length + 1 < node.groupMembers().length) await node.placement.moves();
    const reports = await collectHostReports(node, (host) => migrations.guestsOf(host));
    return clusterVms(node, reports);
  };
  return {
    migrate,
    migrateHeld: migrate,
    cutover: (call, operator) =>
      streamMigration(call, () => migrations.cutover(call.request.migrationId, operator)),
    backup: (call) => answerBackup(node.recovery, call),
    restore: (call) => answerRestore(node.recovery, call),
    status: () =>
      statusToWire({
        node: node.id,
        ...node.address,
        uptimeMs: Math.round(performance.now() - agentStartedMs),
        guests: node.guests(),
        peers: node.peers(),
        group: node.group(),
        owners: node.owners(),
        contentCache: node.contentCache(),
        dirtyTracking: bestTrackingBackend(),
        warnings: node.warnings(),
        health: healthOf(node),
        overriddenSettings: node.settings
          .list()
          .filter(({ overrides }) => Object.keys(overrides).length > 0),
        vmProblems: vmProblemsOf(node),
        survival: survivalOfOwnedVms(node),
        suspension: node.maintenance.failoverSuspension(),
        waitingMoves: node.migrations().filter(({ isWaiting }) => isWaiting).length,
        heldMigrations: node.migrations().filter(({ hold }) => hold !== null),
      }),
    listGuests: () => ({ guests: node.guests() }),
    listMigrateOptions: (_, operator) => migrations.readFrom(null, 'listMigrateOptions', operator),
    listMigrations: () => ({
      migrations: node.migrations().map(migrationToWire),
    }),
    checkMove: (request, operator) => migrations.check(request, operator),
    cancel: (request, operator) => migrations.cancel(request, operator),
    claim: ({ guest, from, discardCopy, resumeCopy, unlessStopped }, operator) =>
      node.claim(guest, operator, {
        from: from || undefined,
        discardCopy,
        resumeCopy,
        unlessStopped,
      }),
    setMaxBandwidth: (request) => {
      if (!node.peers().some((peer) => peer.id === request.peer)) {
        throw new DwcpError('ERR_DWCP_PEER_UNKNOWN', `${node.id} has no peer "${request.peer}"`, {
          hint: '"dwcp status" lists the peers of this agent.',
        });
      }
      node.setMaxBandwidth(request.peer, request.bytesPerSec);
    },
    limitMigration: (request, operator) => migrations.limit(request, operator),
    setLinkMode: (request) => node.setLinkMode(request.peer, request.policy as LinkMode | 'auto'),
    listGroup: () => membersToWire(node.groupMembers()),
    setPeerAddress: ({ peer, host, port }) =>
      node.setPeerAddress(peer, { host, ...(port !== 0 && { port }) }),
    joinGroup: async ({ host, port }) => membersToWire(await node.joinGroup({ host, port })),
    changeGroup: async (request) => membersToWire(await node.changeGroup(changeFromWire(request))),
    startGuest: async (request) => {
      const make = (json: string) => options.makeGuest(request.kind, request.name, json);
      const shared = node.settings.list().find(({ key }) => key === 'storage.shared');
      const handle = await withSharedDirectories(
        make,
        request.optionsJson,
        splitDirectories(`${shared?.value ?? ''}`),
      );
      return guestStatusOf(node, await node.adopt(handle));
    },
    releaseGuest: (request) => node.release(request.guest),
    resumeDifferentVm: ({ vm }) => node.resolveDifference(vm, 'resume'),
    discardKeptCopy: ({ vm }) => node.resolveDifference(vm, 'discardCopy'),
    confirmHostOff: ({ host }) => node.confirmHostOff(host),
    proposePlan,
    proposeHeldPlan: proposePlan,
    cutoverPlan: ({ id }) => node.placement.cutover(id),
    runPlan: ({ id }, operator) => node.placement.run(id, operator),
    stopPlan: ({ id }) => node.placement.stop(id),
    listPlans: () => ({ plans: node.placement.plans() }),
    listMoves: () => node.placement.moves(),
    listEvents: async (request) => ({ json: JSON.stringify(await listEvents(node, request)) }),
    explainVm: async ({ vm }) => ({ verdicts: await node.placement.explain(vm) }),
    defineVm: ({ vm, specJson }) => node.vms.define(vm, specFromWire(specJson)),
    defineAutostartVm: ({ vm, specJson }) =>
      node.vms.define(vm, specFromWire(specJson), { autostart: true }),
    listClusterVms: async () => ({ json: JSON.stringify(await listClusterVms()) }),
    showVm: async (request) => {
      const { vm } = request;
      const isCurrent = await catchUp(node);
      const listed = (await listClusterVms()).find(({ name }) => name === vm);
      const details = vmDetails(node, vm, listed, isCurrent, kindsKnownTo(request));
      return { json: JSON.stringify(details) };
    },
    setDrained: ({ host, isDrained, goal }) =>
      isDrained
        ? node.maintenance.drain(host, goal ? drainOptionsFromWire(goal) : {})
        : node.maintenance.reopen(host),
    listLeftovers: ({ vm, onlyDeleted }) =>
      answerLeftovers(node, { type: 'listLeftovers', vm, onlyDeleted }),
    deleteLeftovers: ({ vm }) => answerLeftovers(node, { type: 'deleteLeftovers', vm }),
    listStoppedVms: async ({ host }) => {
      const { vms, calls } = actorsOf(node);
      await calls.begin<void>((done) => vms.listings.catchUpAndParseDefinitions(done));
      return { names: stoppedVmsTiedTo(host, vms.knowledge) };
    },
    prepareShutdown: ({ isPowerOff }) => node.maintenance.prepareShutdown({ isPowerOff }),
    listDefinedVms: async () => {
      const defined = [...(await node.vms.list()), ...(await node.domains.list())];
      const shown = defined.map((each) => ({ ...each, spec: specWithoutSecrets(each.spec) }));
      return { json: JSON.stringify(shown) };
    },
    listLocalDomains: async () => ({
      names: await node.domains.local(),
      unmanaged: await node.domains.local('unmanaged'),
    }),
    listUnmanagedDomains: (request, operator) =>
      migrations.readFrom(request.host, 'listUnmanagedDomains', operator),
    listReportedDomains: () => ({ json: JSON.stringify(node.domains.unmanaged()) }),
    adoptDomain: async ({ name, sharedDisks, disksAreCurrent, autostart, noAutostart }) => {
      const domainOptions = {
        ...(sharedDisks.length > 0 && { sharedDisks }),
        ...((autostart || noAutostart) && { autostart }),
      };
      await node.adopt(libvirtGuest({ name, disksAreCurrent, ...domainOptions }));
      const objection = node.domains.objectionTo(name);
      if (objection === null) return {};
      return {
        warnings: [`other hosts will refuse it: ${objection.message}. ${objection.hint ?? ''}`],
      };
    },
    startVm: ({ vm, host, stateIsLost }) =>
      node.vms.start(vm, { stateIsLost, ...(host && { host }) }),
    stopVm: ({ vm, force, alreadyOff }) => node.vms.stop(vm, { force, alreadyOff }),
    protectVm: async ({ vm }) => {
      await node.vms.protect(vm);
      return { warnings: await protectionWarnings(node, vm) };
    },
    unprotectVm: ({ vm }) => node.vms.unprotect(vm),
    suspendFailover: () => node.maintenance.suspendFailover(),
    resumeFailover: () => node.maintenance.resumeFailover(),
    resumeVm: ({ vm }) => {
      const { vms, calls } = actorsOf(node);
      return calls.begin<VmPlace>((done) =>
        vms.run(new Resume(validateGuestName(vm), vms.knowledge), done),
      );
    },
    setVmRules: ({ vm, rulesJson }) => node.placement.setRules(vm, rulesFromWire(rulesJson)),
    listSettings: ({ key }) => answerListSettings(node, key),
    setSetting: (change, operator) => answerChangeSetting(options, change, operator),
    unsetSetting: ({ key }, operator) =>
      answerChangeSetting(options, { key, value: null }, operator),
    listForecasts: () => ({
      forecasts: node.placement.forecasts().map(forecastToWire),
    }),
    listVmRules: () => ({
      rules: [...node.placement.rules()].map(([vm, rules]) => {
        return { vm, rulesJson: JSON.stringify(rules) };
      }),
    }),
    openPage: (_request, operator, certificate) => {
      const isRevoked = (): boolean => options.credentials.isRevoked(certificate);
      if (options.openPage !== undefined) return { url: options.openPage(operator, isRevoked) };
      throw new DwcpError('ERR_DWCP_UNSUPPORTED', `${node.id} serves no web UI`, {
        hint: 'Start its agent with "dwcp agent", which serves the web UI on metrics.listen.',
      });
    },
    orderRecovery: async ({ json }, operator) => ({
      json: JSON.stringify(await answerRecovery(options, json, operator)),
    }),
    orderRollout: ({ orderJson }, operator) => answerRollout(node.flags, orderJson, operator),
  };
}

function guestStatusOf(node: DwcpNode, name: string): GuestStatus {
  const guest = node.guests().find((each) => each.name === name);
  assert(guest !== undefined, `the adopted guest ${name} is listed`);
  return guest;
}

/** Streams a migration's progress and result. If the client disconnects, the migration continues. */
async function streamMigration(
  call: ServerWritableStream<object, Encodable<admin.MigrateEvent>>,
  begin: () => FollowedMigration | Promise<FollowedMigration>,
  log: RequestLog | null = null,
): Promise<void> {
  let hasBegun = false;
  const fail = (error: unknown): void => {
    // A migration that has begun logs its own end.
    if (!hasBegun) log?.failed(error);
    call.emit('error', toGrpcFailure(error));
  };
  try {
    const session = await begin();
    const progress = session.progress$.subscribe({
      next: (each) => {
        hasBegun = true;
        // Drop progress samples while the client is slow. The receipt is always sent.
        if (!call.cancelled && !call.writableNeedDrain)
          call.write({ progress: progressToWire(each) });
      },
      // The failure is reported through `session.done` below.
      error: () => {},
    });
    call.once('cancelled', () => progress.unsubscribe());
    session.done.then(
      (receipt) => {
        progress.unsubscribe();
        call.write({ receipt });
        call.end();
      },
      (error: unknown) => {
        progress.unsubscribe();
        fail(error);
      },
    );
  } catch (error) {
    fail(error);
  }
}
