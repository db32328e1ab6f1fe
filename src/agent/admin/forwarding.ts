/**
 * Lets an operator start and steer a migration through any agent, by passing the request to the
 * agent of its source. Under PBFT no host acts on another's word, so only reads are served there.
 */

import { setTimeout as delay } from 'node:timers/promises';
import { Subject } from 'rxjs';
import { z } from 'zod';
import type { admin } from '#wire';
import { actorsByNode, actorsOf } from '../../actors/assembly/node-actors.ts';
import { MIGRATE_OPTIONS } from '../../actors/options/migrate-options.ts';
import { checkRules } from '../../actors/placement/spawn.ts';
import { validate } from '../../actors/schemas.ts';
import { errorOf, isUnfinished, toProblem } from '../../actors/view/view.ts';
import { agentRestartedError } from '../../actors/vms/migration-calls.ts';
import { FORWARDED_MESSAGE_BYTES_MAX, type ForwardedRequest } from '../../actors/vms/requests.ts';
import type { DwcpNode } from '../../api/node.ts';
import type {
  GuestStatus,
  MigrationProgress,
  MigrationReceipt,
  MigrationStatus,
  Problem,
} from '../../api.ts';
import { hostOfStoppedVm } from '../../protocols/vms/stopped/host.ts';
import { DwcpError } from '../../util/errors.ts';
import { completeFromPromise, toDwcpError } from '../../util/promised.ts';
import { shell } from '../../util/shell.ts';
import { type FollowedMigration, followCutover } from './follow-cutover.ts';
import { refuseIgnoredOptions } from './known-options.ts';
import type { Encodable } from './messages.ts';
import { adminMethods, type Reply, type Request, type Response } from './methods.ts';
import {
  migrateOptionsFromWire,
  migrationFromWire,
  migrationToWire,
  progressFromWire,
  progressToWire,
  receiptFromWire,
} from './migration-wire.ts';
import { guestFromWire } from './status-wire.ts';

/** These change nothing, so they are served under PBFT too. */
const READ_METHODS = [
  'listGuests',
  'listMigrations',
  'listUnmanagedDomains',
  'listMigrateOptions',
] as const;
const UNARY_METHODS = [...READ_METHODS, 'checkMove', 'cancel', 'limitMigration'] as const;
/**
 * What one agent may ask of another. An RPC that is not listed is never forwarded. `follow` asks for
 * the latest event of a migration that `migrate` or `cutover` began to follow.
 */
const FORWARDED_METHODS = [...UNARY_METHODS, 'migrate', 'cutover', 'follow'] as const;
type ForwardedMethod = (typeof FORWARDED_METHODS)[number];
type UnaryMethod = (typeof UNARY_METHODS)[number];

/** What the agent does at which a request ends, whether an operator or another agent sent it. */
const LOCAL_HANDLERS: {
  readonly [M in UnaryMethod]: (
    node: DwcpNode,
    request: Request<M>,
    operator: string,
  ) => Reply<M> | Promise<Reply<M>>;
} = {
  listGuests: (node) => ({ guests: node.guests() }),
  // Finished migrations are left out, since another host reads them in the cluster's history.
  listMigrations: (node) => ({
    migrations: node.migrations().filter(isUnfinished).map(migrationToWire),
  }),
  listUnmanagedDomains: async (node) => ({ names: await node.domains.local('unmanagedRunning') }),
  listMigrateOptions: () => ({ names: Object.keys(MIGRATE_OPTIONS) }),
  checkMove: (node, request) => node.checkMove(request.guest, migrateOptionsFromWire(request)),
  cancel: (node, { migrationId }, operator) => {
    actorsByNode.get(node)?.events.causes.attributeCancel(migrationId, operator);
    return node.cancel(migrationId);
  },
  limitMigration: (node, { migrationId, bytesPerSec }) =>
    node.setMigrationBandwidth(migrationId, bytesPerSec),
};

const methodSchema = z.enum(FORWARDED_METHODS);

const REMOTE_PROGRESS_POLL_INTERVAL_MS = 200;
const FOLLOWED_MIGRATIONS_MAX = 256;

type RequestChannel = NonNullable<ForwardedRequest['via']>;
type MigrationEvent = Encodable<admin.MigrateEvent>;

/** An operator's requests about migrations. Each runs here or on the migration's source. */
export class MigrationForwarder {
  readonly #node: DwcpNode;
  /** The latest event or the error of each migration that another agent follows, by id. */
  readonly #latestEventsByKey = new Map<string, MigrationEvent | Problem>();

  constructor(node: DwcpNode) {
    this.#node = node;
    const actors = actorsByNode.get(node);
    if (actors === undefined) return;
    actors.vms.serveForwardedAdminRequest = (request, done) =>
      completeFromPromise(() => this.#serveForwardedRequest(request), done);
  }

  migrate(
    request: admin.MigrateRequest,
    operator: string,
    via: RequestChannel = 'command',
  ): FollowedMigration {
    const source = this.#remoteOwnerOfVm(request.guest);
    if (source === null) return this.#migrateHere(request, operator, via);
    const message = adminMethods.migrate.requestSerialize(request);
    return this.#followRemoteMigration(async () => {
      await this.#checkForSource(source, request, operator);
      return [source, await this.#call(source, 'migrate', message, operator, via)];
    });
  }

  async cutover(migrationId: string, operator: string): Promise<FollowedMigration> {
    const source = await this.#sourceOfMigration(migrationId);
    if (source === null) return followCutover(this.#node, migrationId);
    const message = adminMethods.cutover.requestSerialize({ migrationId });
    return this.#followRemoteMigration(async () => [
      source,
      await this.#call(source, 'cutover', message, operator),
    ]);
  }

  async check(request: admin.MigrateRequest, operator: string): Promise<Reply<'checkMove'>> {
    const source = this.#remoteOwnerOfVm(request.guest);
    if (source !== null) await this.#checkForSource(source, request, operator);
    return this.callOn(source, 'checkMove', request, operator);
  }

  async cancel(request: Request<'cancel'>, operator: string): Promise<void> {
    const { migrationId } = request;
    // A destination can cancel too.
    const isHere = this.#node.migrations().some((each) => each.migrationId === migrationId);
    const source = isHere ? null : await this.#sourceOfMigration(migrationId);
    await this.callOn(source, 'cancel', request, operator);
  }

  async limit(request: Request<'limitMigration'>, operator: string): Promise<void> {
    const source = await this.#sourceOfMigration(request.migrationId);
    await this.callOn(source, 'limitMigration', request, operator);
  }

  /** Runs the request on `host`. Null is this host. */
  async callOn<M extends UnaryMethod>(
    host: string | null,
    method: M,
    request: Request<M>,
    operator: string,
  ): Promise<Reply<M>> {
    if (host === null || host === this.#node.id)
      return LOCAL_HANDLERS[method](this.#node, request, operator);
    return (await this.#forwardCall(host, method, request as never, operator)) as Reply<M>;
  }

  /** The VMs that `host` has a process of. */
  async guestsOf(host: string): Promise<readonly GuestStatus[]> {
    if (host === this.#node.id) return this.#node.guests();
    return (await this.#forwardCall(host, 'listGuests', {}, this.#node.id)).guests.map(
      guestFromWire,
    );
  }

  /** The unfinished migrations of another host. */
  async migrationsOf(host: string): Promise<readonly MigrationStatus[]> {
    const { migrations } = await this.#forwardCall(host, 'listMigrations', {}, this.#node.id);
    return migrations.map(migrationFromWire);
  }

  /** Whether agents take each other's requests. Under PBFT, none trusts another. */
  get #isForwardingEnabled(): boolean {
    return this.#node.group().consensus.engine === 'raft';
  }

  /** Null if the request is for this host. */
  #remoteOwnerOfVm(name: string): string | null {
    const node = this.#node;
    const knowledge = actorsByNode.get(node)?.vms.knowledge;
    const loggedOwner = node.owners().find(({ vm }) => vm === name)?.owner;
    if (loggedOwner === undefined && !knowledge?.isDefined(name)) this.#refuseIfNotAdopted(name);
    const owner = loggedOwner ?? (knowledge && hostOfStoppedVm(name, knowledge)) ?? node.id;
    if (owner === node.id || node.guests().some((guest) => guest.name === name)) return null;
    if (this.#isForwardingEnabled) return owner;
    throw new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `"${name}" is on "${owner}"`, {
      hint: `Run the command there. Agents pass requests on only under Raft.`,
    });
  }

  #refuseIfNotAdopted(name: string): void {
    const domain = this.#node.domains.unmanaged().find((each) => each.name === name);
    if (domain === undefined) return;
    const what = `"${name}" is a domain on "${domain.host}" that the cluster has not adopted`;
    throw new DwcpError('ERR_DWCP_GUEST_UNKNOWN', what, {
      hint: `Run on ${domain.host}: ${shell`dwcp vm adopt --libvirt ${name}`}`,
    });
  }

  async #sourceOfMigration(migrationId: string): Promise<string | null> {
    if (!this.#isForwardingEnabled) return null;
    const hasMigrationId = (each: { migrationId: string | null }) =>
      each.migrationId === migrationId;
    const { id, placement } = this.#node;
    const found =
      this.#node.migrations().find(hasMigrationId) ??
      (await placement.moves()).moves.find(hasMigrationId);
    return found === undefined || found.from === id ? null : found.from;
  }

  /** Refuses what an older source would let pass: an option that it lacks, or a broken rule. */
  async #checkForSource(
    source: string,
    request: admin.MigrateRequest,
    operator: string,
  ): Promise<void> {
    const { placement, calls } = actorsOf(this.#node);
    const options = migrateOptionsFromWire(request);
    await refuseIgnoredOptions(options, `the agent of "${source}"`, () =>
      this.#forwardCall(source, 'listMigrateOptions', {}, operator),
    );
    await calls.begin<void>((done) =>
      checkRules(this.#node.id, placement, request.guest, options, done),
    );
  }

  #migrateHere(
    request: admin.MigrateRequest,
    operator: string,
    via: RequestChannel,
  ): FollowedMigration & { id: string } {
    const session = this.#node.migrate(request.guest, migrateOptionsFromWire(request));
    this.#node.placement.attribute(session.id, operator, via);
    return session;
  }

  /** `begin` returns the source, and its answer with the migration's id. */
  #followRemoteMigration(begin: () => Promise<readonly [string, Buffer]>): FollowedMigration {
    const progress$ = new Subject<MigrationProgress>();
    const follow = async (): Promise<MigrationReceipt> => {
      const [source, id] = await begin();
      // The migration goes on at its source when the operator stops watching.
      while (progress$.observed) {
        const answer = await this.#call(source, 'follow', id, this.#node.id);
        const { progress, receipt } = adminMethods.migrate.responseDeserialize(answer);
        if (receipt) return receiptFromWire(receipt);
        if (progress) progress$.next(progressFromWire(progress));
        await delay(REMOTE_PROGRESS_POLL_INTERVAL_MS);
      }
      throw new DwcpError('ERR_DWCP_CANCELLED', 'nobody follows the migration any more');
    };
    return { progress$, done: follow() };
  }

  async #forwardCall<M extends UnaryMethod>(
    host: string,
    method: M,
    request: Encodable<Request<M>>,
    operator: string,
  ): Promise<Response<M>> {
    const { requestSerialize, responseDeserialize } = adminMethods[method];
    const answer = await this.#call(host, method, requestSerialize(request), operator);
    return responseDeserialize(answer);
  }

  async #call(
    host: string,
    method: ForwardedMethod,
    request: Buffer,
    operator: string,
    via: RequestChannel = 'command',
  ): Promise<Buffer> {
    const node = this.#node;
    // A large cluster opens links on demand, which asking all hosts does.
    const hasLink = node.peers().some(({ id, connected }) => id === host && connected);
    if (!hasLink && method !== 'listGuests') await node.placement.moves();
    const { vms, calls } = actorsOf(node);
    const forwarded = { type: 'admin', method, message: bounded(request), operator, via } as const;
    return Buffer.from(await calls.begin<Uint8Array>((done) => vms.call(host, forwarded, done)));
  }

  async #serveForwardedRequest(request: ForwardedRequest): Promise<Uint8Array> {
    const method = validate(
      methodSchema,
      request.method,
      'a forwarded request',
      'Update all agents.',
    );
    if (!READ_METHODS.some((each) => each === method) && !this.#isForwardingEnabled) {
      const what = `"${this.#node.id}" takes no requests from other hosts under pbft`;
      throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint: 'Run the command there.' });
    }
    return bounded(await this.#answer(method, Buffer.from(request.message), request));
  }

  async #answer(
    method: ForwardedMethod,
    request: Buffer,
    { operator, via = 'command' }: ForwardedRequest,
  ): Promise<Uint8Array> {
    const node = this.#node;
    switch (method) {
      case 'migrate': {
        const session = this.#migrateHere(
          adminMethods.migrate.requestDeserialize(request),
          operator,
          via,
        );
        return this.#trackMigration(session.id, session);
      }
      case 'cutover': {
        const { migrationId } = adminMethods.cutover.requestDeserialize(request);
        return this.#trackMigration(`${migrationId} cutover`, followCutover(node, migrationId));
      }
      case 'follow': {
        const event = this.#latestEventsByKey.get(request.toString());
        if (event === undefined) throw agentRestartedError(node.id);
        if ('code' in event) throw errorOf(event);
        return adminMethods.migrate.responseSerialize(event);
      }
      default: {
        const { requestDeserialize, responseSerialize } = adminMethods[method];
        const reply = await this.callOn(null, method, requestDeserialize(request), operator);
        return responseSerialize(reply ?? {});
      }
    }
  }

  /** Keeps the latest event of the migration for `follow`, and returns its key. */
  #trackMigration(key: string, { progress$, done }: FollowedMigration): Buffer {
    const [oldestKey = ''] = this.#latestEventsByKey.keys();
    if (this.#latestEventsByKey.size >= FOLLOWED_MIGRATIONS_MAX)
      this.#latestEventsByKey.delete(oldestKey);
    this.#latestEventsByKey.set(key, {});
    const recordEvent = (event: MigrationEvent | Problem): void => {
      if (this.#latestEventsByKey.has(key)) this.#latestEventsByKey.set(key, event);
    };
    const subscription = progress$.subscribe({
      next: (progress) => recordEvent({ progress: progressToWire(progress) }),
      // `done` has the same error.
      error: () => {},
    });
    done
      .finally(() => subscription.unsubscribe())
      .then(
        (receipt) => recordEvent({ receipt }),
        // The error's stack would keep the whole migration in memory.
        (error: unknown) => recordEvent(toProblem(toDwcpError(error))),
      );
    return Buffer.from(key);
  }
}

function bounded(message: Uint8Array): Uint8Array {
  if (message.length <= FORWARDED_MESSAGE_BYTES_MAX) return message;
  throw new DwcpError('ERR_DWCP_LIMIT', 'the message is too large to pass between agents', {
    hint: 'Run the command on the host that has the VM.',
  });
}
