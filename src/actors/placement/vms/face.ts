/**
 * Defines, starts and stops VMs anywhere in the group. Nothing here decides who may run a VM: the starting host registers the
 * VM in the log first, as for every guest, so of two starts at once only the first succeeds.
 */
import {
  exhaustMap,
  filter,
  firstValueFrom,
  interval,
  map,
  startWith,
  throwError,
  timeout,
} from 'rxjs';
import type { DefinedVm, StopOptions, VmPlace, VmSpec, Vms } from '../../../ports/vms.ts';
import type { Cluster } from '../../../protocols/placement/cluster.ts';
import { DwcpError } from '../../../util/errors.ts';
import { accept } from '../../../util/input/form.ts';
import { guestName, shellWord } from '../../../util/input/name.ts';
import type { OpenCalls } from '../../../util/open-calls.ts';
import { complete, promised } from '../../../util/promised.ts';
import type { ActorRef } from '../../host/system.ts';
import type { SpawnedNode } from '../../node/spawn.ts';
import { unknownVm } from '../plans.ts';
import { type CallNews, callActor, tooManyCalls, unanswered } from './calls.ts';
import { chooseHost, refuseSecondCopy } from './choice.ts';
import { acceptSpec, checkImages, factsOf } from './definition.ts';
import { Restarts } from './restarts.ts';
import { undefinedVm, VmHost, type VmHostParts, type VmRequest } from './vm-host.ts';

const PREFIX = 'vms';
const LOOK_EVERY_MS = 1_000;
const APPLIED_WITHIN_MS = 20_000;

export class VmsFace implements Vms {
  readonly #self: string;
  readonly #node: SpawnedNode;
  readonly #calls: OpenCalls;
  readonly #host: VmHost;
  readonly #actor: ActorRef<CallNews>;

  constructor(parts: VmHostParts, calls: OpenCalls) {
    const { placement } = parts.node;
    const { links, router } = placement.parts;
    this.#self = parts.options.id;
    this.#node = parts.node;
    this.#calls = calls;
    this.#host = new VmHost(parts);
    this.#actor = placement.host.spawn(
      callActor({
        send: (peer, body) => links.send(peer, { from: PREFIX, to: PREFIX, body }),
        serve: (request, done) => complete(() => this.#host.servePeer(request), done),
      }),
    );
    router.register(PREFIX, this.#actor, 'lose');
    if (parts.options.fencing?.command?.length) this.#watchDeadHosts(parts);
  }

  define(vm: string, said: VmSpec | null): Promise<void> {
    const { definitions } = this.#host;
    return this.#run(async () => {
      accept(guestName, 'the name of a VM', vm);
      const spec = said === null ? null : acceptSpec(said);
      await promised<void>((done) => definitions.catchUp(done));
      if (spec === null && definitions.document(vm) === undefined) throw undefinedVm(vm);
      const hasImages = spec?.kind === 'qemu' && spec.localDisks.length > 0;
      const images = hasImages ? { host: this.#self, epoch: this.#host.lastEpoch(vm) } : null;
      await promised<void>((done) => definitions.put(vm, spec && { spec, images }, done));
    });
  }

  list(): Promise<readonly DefinedVm[]> {
    const defined = [...this.#host.definitions.all()].map(([vm, { spec }]) => {
      const owner = this.#node.ownership.get(vm)?.owner ?? null;
      return { vm, spec, owner, memoryBytes: factsOf(vm, spec).memoryBytes };
    });
    return Promise.resolve(defined);
  }

  async start(vm: string, options: { readonly host?: string } = {}): Promise<VmPlace> {
    accept(guestName, 'the name of a VM', vm);
    const definition = await this.#run(() => this.#host.definition(vm));
    const cluster = await this.#survey();
    const { owner = null, epoch = 0 } = this.#node.ownership.get(vm) ?? {};
    refuseSecondCopy(vm, owner, cluster);
    const wanted = options.host ?? (this.#host.trustsPeers ? definition.images?.host : this.#self);
    const host = chooseHost(factsOf(vm, definition.spec), cluster, { wanted });
    checkImages(vm, definition, host, epoch);
    if (owner !== null && owner !== host) await this.#ask(owner, { type: 'giveUp', vm });
    await this.#ask(host, { type: 'start', vm });
    await this.#applied(() => this.#node.ownership.get(vm)?.owner === host, notApplied(vm, host));
    return { vm, host };
  }

  async stop(vm: string, options: StopOptions = {}): Promise<VmPlace> {
    const { force = false, alreadyOff = false } = options;
    accept(guestName, 'the name of a VM', vm);
    const { ownership } = this.#node;
    const host = ownership.get(vm)?.owner;
    if (host === undefined) throw unknownVm(vm, []);
    // Freeing the name would also end a frozen copy on another host, which may be the last.
    if (alreadyOff) refuseSecondCopy(vm, host, await this.#survey());
    await this.#ask(host, alreadyOff ? { type: 'alreadyOff', vm } : { type: 'stop', vm, force });
    await this.#applied(
      () => ownership.get(vm) === null,
      force || alreadyOff ? notApplied(vm, host) : stillOn(vm),
    );
    return { vm, host };
  }

  #watchDeadHosts(parts: VmHostParts): void {
    const restarts = new Restarts({
      ...parts,
      host: this.#host,
      survey: () => this.#survey(),
      ask: (host, request) => this.#ask(host, request),
    });
    const dead$ = interval(LOOK_EVERY_MS).pipe(map(() => this.#host.fence.look()));
    const watch = dead$.pipe(exhaustMap((dead) => restarts.round(dead))).subscribe();
    this.#node.view.events$.subscribe({ complete: () => watch.unsubscribe() });
  }

  /** Waits for this host's copy of the log, so that the caller's next command sees the change. */
  #applied(holds: () => boolean, late: DwcpError): Promise<unknown> {
    const inTime = timeout({ first: APPLIED_WITHIN_MS, with: () => throwError(() => late) });
    const held$ = this.#node.view.events$.pipe(startWith(null), filter(holds), inTime);
    return this.#run(() => firstValueFrom(held$));
  }

  #survey(): Promise<Cluster> {
    return this.#calls.begin((done) => {
      const told = this.#node.placement.actor.tell({ type: 'survey', done });
      if (told !== 'accepted') throw tooManyCalls();
    });
  }

  #ask(host: string, request: VmRequest): Promise<unknown> {
    if (this.#node.view.links.has(host)) return this.#call(host, request);
    if (host !== this.#self) return Promise.reject(unanswered(host));
    return this.#run(() => this.#host.serve(request));
  }

  #call(peer: string, request: VmRequest): Promise<unknown> {
    return this.#calls.begin((done) => {
      const told = this.#actor.tell({ type: 'call', id: this.#newId(), peer, request, done });
      if (told !== 'accepted') throw tooManyCalls();
    });
  }

  /** Rejects when the node stops, whatever `work` waits for. */
  #run<T>(work: () => Promise<T>): Promise<T> {
    return this.#calls.begin((done) => complete(work, done));
  }

  #newId(): string {
    return Buffer.from(this.#node.placement.parts.random.bytes(8)).toString('hex');
  }
}

function stillOn(vm: string): DwcpError {
  const what = `"${vm}" was asked to power off, and has not done so within ${APPLIED_WITHIN_MS / 1000} s`;
  const hint = `Give the guest more time, or end its process: dwcp vm stop ${shellWord(vm)} --force`;
  return new DwcpError('ERR_DWCP_TIMEOUT', what, { hint });
}

function notApplied(vm: string, host: string): DwcpError {
  const what = `"${host}" did as asked with "${vm}", but the log of this host does not show that yet`;
  return new DwcpError('ERR_DWCP_TIMEOUT', what, { hint: 'See the group with: dwcp status' });
}
