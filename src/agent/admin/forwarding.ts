/**
 * Lets an operator start and steer a migration through any agent, by passing the request to the
 * agent of its source. Under PBFT no host acts on another's word, so only reads are served there.
 */

import { Subject } from 'rxjs';
import type { admin } from '#wire';
import {
  migrateOptionsFromWire,
  migrationFromWire,
  migrationToWire,
} from '../../actors/admin-wire/migration-wire.ts';
import { runOnNode } from '../../actors/assembly/migration-session.ts';
import { actorsByNode, actorsOf } from '../../actors/assembly/node-actors.ts';
import {
  type MigrationFollower,
  openLinkTo,
  RemoteMigration,
} from '../../actors/assembly/remote-migration.ts';
import { newMigrationIds } from '../../actors/ids.ts';
import { MIGRATE_OPTIONS } from '../../actors/options/migrate-options.ts';
import { isUnfinished } from '../../actors/view/view.ts';
import { bounded, type ForwardedRequest } from '../../actors/vms/requests.ts';
import type { DwcpNode } from '../../api/node.ts';
import type { GuestStatus, MigrationProgress, MigrationStatus } from '../../api.ts';
import { hostOfStoppedVm } from '../../protocols/vms/stopped/host.ts';
import { DwcpError } from '../../util/errors.ts';
import { completeFromPromise } from '../../util/promised.ts';
import { shell } from '../../util/shell.ts';
import type { Steps } from '../../util/steps.ts';
import { type FollowedMigration, followCutover } from './follow-cutover.ts';
import { refuseIgnoredOptions } from './known-options.ts';
import { adminMethods, type Reply, type Request, type Response } from './methods.ts';
import { guestFromWire } from './status-wire.ts';

/** What an agent tells another. These change nothing, so they are served under PBFT too. */
const READ_HANDLERS = {
  listGuests: (node: DwcpNode) => ({ guests: node.guests() }),
  // Finished migrations are left out, since another host reads them in the cluster's history.
  listMigrations: (node: DwcpNode) => ({
    migrations: node.migrations().filter(isUnfinished).map(migrationToWire),
  }),
  listUnmanagedDomains: async (node: DwcpNode) => ({
    names: await node.domains.local('unmanagedRunning'),
  }),
  listMigrateOptions: () => ({ names: Object.keys(MIGRATE_OPTIONS) }),
};
type ReadMethod = keyof typeof READ_HANDLERS;

/** An operator's requests about migrations. Each runs here or on the migration's source. */
export class MigrationForwarder {
  readonly #node: DwcpNode;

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
    via: 'command' | 'webUi' = 'command',
  ): FollowedMigration {
    const node = this.#node;
    const source = this.#remoteOwnerOfVm(request.guest);
    const options = migrateOptionsFromWire(request);
    if (source === null) {
      const session = node.migrate(request.guest, options);
      node.placement.attribute(session.id, operator, via);
      return session;
    }
    const { migrationId } = newMigrationIds(actorsOf(node).random);
    node.placement.attribute(migrationId, operator, via);
    const remote = new RemoteMigration(actorsOf(node), source, migrationId, operator);
    const checked = this.#checkForSource(source, request, operator);
    return this.#follow(
      remote,
      checked.then(() => this.#run(remote.begin(request.guest, options))),
    );
  }

  async cutover(migrationId: string, operator: string): Promise<FollowedMigration> {
    const remote = await this.#findRemoteMigration(migrationId, operator);
    if (remote === null) return followCutover(this.#node, migrationId);
    return this.#follow(remote, this.#run(remote.steer('cutover')));
  }

  async check(request: admin.MigrateRequest, operator: string): Promise<Reply<'checkMove'>> {
    const source = this.#remoteOwnerOfVm(request.guest);
    const options = migrateOptionsFromWire(request);
    if (source === null) return this.#node.checkMove(request.guest, options);
    await this.#checkForSource(source, request, operator);
    const actors = actorsOf(this.#node);
    const { migrationId } = newMigrationIds(actors.random);
    const remote = new RemoteMigration(actors, source, migrationId, operator);
    return this.#run(remote.check(request.guest, options));
  }

  async cancel({ migrationId }: Request<'cancel'>, operator: string): Promise<void> {
    // A destination can cancel too.
    const isHere = this.#node.migrations().some((each) => each.migrationId === migrationId);
    const remote = isHere ? null : await this.#findRemoteMigration(migrationId, operator);
    if (remote !== null) return void (await this.#run(remote.steer('cancel')));
    actorsByNode.get(this.#node)?.events.causes.attributeCancel(migrationId, operator);
    await this.#node.cancel(migrationId);
  }

  async limit(request: Request<'limitMigration'>, operator: string): Promise<void> {
    const remote = await this.#findRemoteMigration(request.migrationId, operator);
    if (remote !== null) await this.#run(remote.limit(request.bytesPerSec));
    else await this.#node.setMigrationBandwidth(request.migrationId, request.bytesPerSec);
  }

  /** Null is this host. */
  async readFrom<M extends ReadMethod>(
    host: string | null,
    method: M,
    operator: string,
  ): Promise<Reply<M>> {
    if (host === null || host === this.#node.id) return READ_HANDLERS[method](this.#node) as never;
    return (await this.#forwardRead(host, method, operator)) as Reply<M>;
  }

  /** The VMs that `host` has a process of. */
  async guestsOf(host: string): Promise<readonly GuestStatus[]> {
    if (host === this.#node.id) return this.#node.guests();
    return (await this.#forwardRead(host, 'listGuests', this.#node.id)).guests.map(guestFromWire);
  }

  /** The unfinished migrations of another host. */
  async migrationsOf(host: string): Promise<readonly MigrationStatus[]> {
    const { migrations } = await this.#forwardRead(host, 'listMigrations', this.#node.id);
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

  async #findRemoteMigration(
    migrationId: string,
    operator: string,
  ): Promise<RemoteMigration | null> {
    if (!this.#isForwardingEnabled) return null;
    const hasMigrationId = (each: { migrationId: string | null }) =>
      each.migrationId === migrationId;
    const { id, placement } = this.#node;
    const found =
      this.#node.migrations().find(hasMigrationId) ??
      (await placement.moves()).moves.find(hasMigrationId);
    if (found === undefined || found.from === id) return null;
    await this.#run(openLinkTo(actorsOf(this.#node), found.from));
    return new RemoteMigration(actorsOf(this.#node), found.from, migrationId, operator);
  }

  /** Refuses an option that an older source would ignore. */
  async #checkForSource(
    source: string,
    request: admin.MigrateRequest,
    operator: string,
  ): Promise<void> {
    const options = migrateOptionsFromWire(request);
    await refuseIgnoredOptions(options, `the agent of "${source}"`, () =>
      this.#forwardRead(source, 'listMigrateOptions', operator),
    );
    await this.#run(openLinkTo(actorsOf(this.#node), source));
  }

  /** `begun` resolves with the key under which the source reports. */
  #follow(remote: RemoteMigration, begun: Promise<Uint8Array>): FollowedMigration {
    const progress$ = new Subject<MigrationProgress>();
    const follower: MigrationFollower = {
      onProgress: (progress) => progress$.next(progress),
      isCancelled: () => false,
      isAbandoned: () => !progress$.observed,
    };
    return { progress$, done: begun.then((key) => this.#run(remote.follow(key, follower))) };
  }

  #run<T>(steps: Steps<T>): Promise<T> {
    return runOnNode(actorsOf(this.#node), steps);
  }

  async #forwardRead<M extends ReadMethod>(
    host: string,
    method: M,
    operator: string,
  ): Promise<Response<M>> {
    const actors = actorsOf(this.#node);
    const { requestSerialize, responseDeserialize } = adminMethods[method];
    // Every host is asked for its guests, and one survey before that has served for all.
    if (method !== 'listGuests') await this.#run(openLinkTo(actors, host));
    const message = requestSerialize({} as never);
    const forwarded = { type: 'admin', method, message, operator } as const;
    const answer = await actors.calls.begin<Uint8Array>((done) =>
      actors.vms.call(host, forwarded, done),
    );
    return responseDeserialize(Buffer.from(answer));
  }

  async #serveForwardedRequest(request: ForwardedRequest): Promise<Uint8Array> {
    if (!Object.hasOwn(READ_HANDLERS, request.method))
      return this.#run(actorsOf(this.#node).vms.migrationCalls.answer(request));
    const method = request.method as ReadMethod;
    return bounded(adminMethods[method].responseSerialize(await READ_HANDLERS[method](this.#node)));
  }
}
