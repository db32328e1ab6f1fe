/**
 * The agent's gRPC admin server. It requires mutual TLS 1.3, and accepts only this host's
 * certificate and those of configured operators.
 */

import { X509Certificate } from 'node:crypto';
import {
  Server,
  type ServerUnaryCall,
  type ServerWritableStream,
  type sendUnaryData,
  type UntypedServiceImplementation,
} from '@grpc/grpc-js';
import type { Logger } from 'pino';
import type { dwcp } from '#wire';
import type { DwcpNode, GuestHandle, GuestStatus, LinkMode } from '../../api.ts';
import { libvirtGuest } from '../../hypervisors/libvirt-guest.ts';
import type { Credentials } from '../../identity/credentials.ts';
import { nodeIdOf } from '../../identity/node-id.ts';
import { bestTracking } from '../../native.ts';
import type { HostPort } from '../../ports/transport.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError } from '../../util/errors.ts';
import { formatAddress } from '../../util/input/address.ts';
import { healthOf } from '../health.ts';
import { clusterVms, collectReports } from '../inventory.ts';
import { type RequestLog, requestLog } from '../log/requests.ts';
import { answerRollout } from '../rollout/wire.ts';
import { backupHandlers } from './backup.ts';
import { toGrpcFailure } from './error.ts';
import type { FollowedMigration } from './follow-cutover.ts';
import { Migrations } from './forwarding.ts';
import { changeFromWire, membersToWire } from './group-wire.ts';
import { type AdminMethods, adminMethods } from './methods.ts';
import {
  forecastToWire,
  goalFromWire,
  movesToWire,
  planToWire,
  rulesFromWire,
  specFromWire,
  verdictToWire,
} from './plan-wire.ts';
import { answerRecovery, type RecoveryService } from './recovery.ts';
import { migrationToWire, progressToWire, receiptToWire, statusToWire } from './status-wire.ts';
import { AdminTls } from './tls.ts';

/**
 * The command of an older release sends a backup as one request. And an oversized VM definition so
 * reaches the validation that reports its real limit.
 */
const REQUEST_BYTES_MAX = 128 * 2 ** 20;

export interface AdminServiceOptions extends RecoveryService {
  readonly listen: HostPort;
  /** The TLS credentials. When the caller reloads them, the service uses the new ones. */
  readonly credentials: Credentials;
  readonly operators: readonly string[];
  /** Builds the handle for `node.adopt` from a request. */
  readonly makeGuest: (kind: string, name: string, optionsJson: string) => GuestHandle;
  /** Returns a web UI login link for this operator. Undefined if the agent serves no web UI. */
  readonly openPage?: (operator: string, isRevoked: () => boolean) => string;
  readonly migrations?: Migrations;
  readonly logger?: Logger;
}

export interface AdminService {
  readonly port: number;
  close(): void;
}

export async function startAdminService(options: AdminServiceOptions): Promise<AdminService> {
  const server = new Server({ 'grpc.max_receive_message_length': REQUEST_BYTES_MAX });
  addHandlers(server, options);
  const { listen } = options;
  const credentials = new AdminTls(options.credentials);
  const port = await new Promise<number>((resolve, reject) => {
    server.bindAsync(formatAddress(listen), credentials, (error, bound) => {
      if (error === null) return resolve(bound);
      server.forceShutdown();
      reject(listenError(listen, error));
    });
  });
  return { port, close: () => server.forceShutdown() };
}

function listenError(listen: HostPort, cause: Error): DwcpError {
  return new DwcpError(
    'ERR_DWCP_LISTEN',
    `cannot listen on ${formatAddress(listen)} for admin connections from the dwcp command: ${cause.message}`,
    { hint: 'Free the port, or choose another with admin.listen.', cause },
  );
}

type MigrateCall = ServerWritableStream<dwcp.AdminMigrateRequest, object>;
type CutoverCall = ServerWritableStream<dwcp.AdminCancelRequest, object>;
type Reply<K extends keyof AdminMethods> = Parameters<AdminMethods[K]['responseSerialize']>[0];

/** The methods with a single reply. The operator's name comes from the certificate, never from the request. */
type Answers = {
  readonly [K in Exclude<
    keyof AdminMethods,
    'migrate' | 'migrateHeld' | 'cutover' | 'backup' | 'restore'
  >]: (
    request: ReturnType<AdminMethods[K]['requestDeserialize']>,
    operator: string,
    certificate: X509Certificate,
  ) => Reply<K> | Promise<Reply<K>>;
};

function addHandlers(server: Server, options: AdminServiceOptions): void {
  const migrations = options.migrations ?? new Migrations(options.node);
  const operatorOf = (call: Call): string => authorize(certificateOf(call), options);
  const migrate = (call: MigrateCall): Promise<void> =>
    stream(
      call,
      () => migrations.migrate(call.request, operatorOf(call)),
      requestLog(options.logger, 'migrate', call.request),
    );
  const handlers: UntypedServiceImplementation = {
    ...backupHandlers(() => options.node.recovery, operatorOf),
    migrate,
    migrateHeld: migrate,
    cutover: (call: CutoverCall) =>
      stream(call, () => migrations.cutover(call.request.migrationId, operatorOf(call))),
  };
  for (const [name, answer] of Object.entries(answersOf(options, migrations))) {
    handlers[name] = (call: ServerUnaryCall<object, object>, reply: sendUnaryData<object>) => {
      const log = requestLog(options.logger, name, call.request);
      const answered = async () => {
        const certificate = certificateOf(call);
        const operator = authorize(certificate, options);
        const value = await answer(call.request as never, operator, certificate);
        log?.succeeded(operator);
        return value;
      };
      answered().then(
        (value) => reply(null, value),
        (error: unknown) => {
          log?.failed(error);
          reply(toGrpcFailure(error));
        },
      );
    };
  }
  server.addService(adminMethods as never, handlers);
}

function answersOf(options: AdminServiceOptions, migrations: Migrations): Answers {
  const { node } = options;
  const startedMs = performance.now();
  const proposePlan: Answers['proposePlan'] = async (goal) =>
    planToWire(await node.placement.propose(goalFromWire(goal)));
  return {
    status: () =>
      statusToWire({
        node: node.id,
        ...node.address,
        uptimeMs: Math.round(performance.now() - startedMs),
        guests: node.guests(),
        peers: node.peers(),
        group: node.group(),
        owners: node.owners(),
        contentCache: node.contentCache(),
        dirtyTracking: bestTracking(),
        warnings: node.warnings(),
        health: healthOf(node),
        waitingMoves: node.migrations().filter(({ isWaiting }) => isWaiting).length,
        heldMigrations: node.migrations().filter(({ hold }) => hold !== null),
      }),
    listGuests: () => ({ guests: [...node.guests()] }),
    listMigrations: () => ({
      migrations: node.migrations().map(migrationToWire),
    }),
    checkMove: (request, operator) => migrations.check(request, operator),
    cancel: async ({ migrationId }, operator) => {
      await migrations.cancel(migrationId, operator);
      return {};
    },
    claim: async (request, operator) => {
      const { guest, from, discardCopy, resumeCopy } = request;
      const terms = { from: from || undefined, discardCopy, resumeCopy };
      const { epoch, resumed, isCopyUndecided = false } = await node.claim(guest, operator, terms);
      return { epoch, resumed, isCopyUndecided };
    },
    setMaxBandwidth: (request) => {
      if (!node.peers().some((peer) => peer.id === request.peer)) {
        throw new DwcpError('ERR_DWCP_PEER_UNKNOWN', `${node.id} has no peer "${request.peer}"`, {
          hint: '"dwcp status" lists the peers of this agent.',
        });
      }
      node.setMaxBandwidth(request.peer, request.bytesPerSec);
      return {};
    },
    limitMigration: async ({ migrationId, bytesPerSec }, operator) => {
      await migrations.limit(migrationId, bytesPerSec, operator);
      return {};
    },
    setLinkMode: async (request) => {
      await node.setLinkMode(request.peer, request.policy as LinkMode | 'auto');
      return {};
    },
    listGroup: () => membersToWire(node.groupMembers()),
    joinGroup: async ({ host, port }) => membersToWire(await node.joinGroup({ host, port })),
    changeGroup: async (request) => membersToWire(await node.changeGroup(changeFromWire(request))),
    startGuest: async (request) => {
      const handle = options.makeGuest(request.kind, request.name, request.optionsJson);
      return guestOf(node, await node.adopt(handle));
    },
    releaseGuest: async (request) => {
      await node.release(request.guest);
      return {};
    },
    proposePlan,
    proposeHeldPlan: proposePlan,
    cutoverPlan: async ({ id }) => planToWire(await node.placement.cutover(id)),
    runPlan: async ({ id }, operator) => planToWire(await node.placement.run(id, operator)),
    stopPlan: async ({ id }) => planToWire(await node.placement.stop(id)),
    listPlans: () => ({
      plans: node.placement.plans().map(planToWire),
    }),
    listMoves: async () => movesToWire(await node.placement.moves()),
    explainVm: async ({ vm }) => ({
      verdicts: (await node.placement.explain(vm)).map(verdictToWire),
    }),
    defineVm: async ({ vm, specJson }) => {
      await node.vms.define(vm, specFromWire(specJson));
      return {};
    },
    defineAutostartVm: async ({ vm, specJson }) => {
      await node.vms.define(vm, specFromWire(specJson), { autostart: true });
      return {};
    },
    listClusterVms: async () => {
      // In a large cluster, asking for the migrations opens the links that are closed when idle.
      if (node.peers().length + 1 < node.groupMembers().length) await node.placement.moves();
      const reports = await collectReports(node, (host) => migrations.guestsOf(host));
      return { json: JSON.stringify(clusterVms(node, reports)) };
    },
    setDrained: async ({ host, isDrained }) => {
      await (isDrained ? node.maintenance.drain(host) : node.maintenance.reopen(host));
      return {};
    },
    prepareShutdown: async ({ isPowerOff }) => {
      const { isOver, remaining, killed } = await node.maintenance.prepareShutdown({ isPowerOff });
      return { isOver, remaining: [...remaining], killed: [...killed] };
    },
    listDefinedVms: async () => ({
      json: JSON.stringify([...(await node.vms.list()), ...(await node.domains.list())]),
    }),
    listLocalDomains: async () => ({
      names: [...(await node.domains.local())],
      unmanaged: [...(await node.domains.local('unmanaged'))],
    }),
    adoptDomain: async ({ name, sharedDisks, disksAreCurrent, autostart, noAutostart }) => {
      const changes = {
        ...(sharedDisks.length > 0 && { sharedDisks }),
        ...((autostart || noAutostart) && { autostart }),
      };
      await node.adopt(libvirtGuest({ name, disksAreCurrent, ...changes }));
      const objection = node.domains.objectionTo(name);
      if (objection === null) return {};
      return {
        warnings: [`other hosts will refuse it: ${objection.message}. ${objection.hint ?? ''}`],
      };
    },
    startVm: ({ vm, host }) => node.vms.start(vm, host ? { host } : {}),
    stopVm: ({ vm, force, alreadyOff }) => node.vms.stop(vm, { force, alreadyOff }),
    setVmRules: async ({ vm, rulesJson }) => {
      await node.placement.setRules(vm, rulesFromWire(rulesJson));
      return {};
    },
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
    recovery: async ({ json }, operator) => ({
      json: JSON.stringify(await answerRecovery(options, json, operator)),
    }),
    rollout: ({ orderJson }, operator) => answerRollout(node.flags, orderJson, operator),
  };
}

type Call = Pick<ServerUnaryCall<object, object>, 'getAuthContext'>;

function certificateOf(call: Call): X509Certificate {
  const certificate = call.getAuthContext().sslPeerCertificate;
  assert(certificate?.raw !== undefined, 'the TLS layer demanded a client certificate');
  return new X509Certificate(certificate.raw);
}

function authorize(certificate: X509Certificate, options: AdminServiceOptions): string {
  const name = nodeIdOf(certificate);
  // Revocation is checked on every call, because the connection may predate the revocation.
  if (options.credentials.isRevoked(certificate)) {
    throw new DwcpError('ERR_DWCP_IDENTITY', `the certificate of "${name}" was revoked`, {
      hint: `Issue another: dwcp keys issue ${name}`,
    });
  }
  const { revocationList, isRenewed } = options.credentials;
  // The host's own certificate still works, so that "dwcp status" there can explain the problem.
  if (
    name !== options.node.id &&
    !isRenewed &&
    (revocationList?.nextUpdateMs ?? Infinity) < Date.now()
  ) {
    throw new DwcpError('ERR_DWCP_IDENTITY', `the CRL of ${options.node.id} has expired`, {
      hint: 'Sign a new one with "dwcp keys crl", and copy crl.pem to every host.',
    });
  }
  if (name === options.node.id || options.operators.includes(name)) return name;
  throw new DwcpError('ERR_DWCP_IDENTITY', `"${name}" may not administer ${options.node.id}`, {
    hint: `Add it to admin.operators in the configuration of ${options.node.id}.`,
  });
}

function guestOf(node: DwcpNode, name: string): GuestStatus {
  const guest = node.guests().find((each) => each.name === name);
  assert(guest !== undefined, `the adopted guest ${name} is listed`);
  return guest;
}

/** Streams a migration's progress and result. If the client disconnects, the migration continues. */
async function stream(
  call: MigrateCall | CutoverCall,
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
        call.write({ receipt: receiptToWire(receipt) });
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
