/** Everything that a node does with the identities of volumes, for every kind of VM. */

import type { Guest, GuestDescription, MigrationRequestOptions } from '../../ports/hypervisor.ts';
import type { Random } from '../../ports/random.ts';
import type { StoredSpec } from '../../ports/vms.ts';
import type { VolumeHost } from '../../ports/volumes.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { call, runSteps, type Steps, tryCall } from '../../util/steps.ts';
import { type CallNews, callActor, tell } from '../calls.ts';
import type { ShelfParts } from '../consensus/shelf.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import { randomHex } from '../ids.ts';
import { linkDown } from '../link/errors.ts';
import type { PeerLinks } from '../router.ts';
import type { NodeView } from '../view/view.ts';
import { answerPeer, type Compared, type Question, readAnswers } from './comparison.ts';
import {
  compareFlushed,
  describeWithVolumes,
  findShared,
  type Route,
  unprovenIn,
} from './migration.ts';
import { VolumeRegistry } from './registry.ts';

/** The prefix of the calls between hosts, and the link feature of a host that answers them. */
export const VOLUMES = 'volumes';
/** The VM is frozen while its volumes are sampled, so storage that hangs must not hold it up. */
const SAMPLE_WITHIN_US = 10_000_000;
const PEERS_ASKED_MAX = 8;

export interface VolumesParts extends ShelfParts {
  readonly links: PeerLinks;
  readonly random: Random;
  readonly view: Pick<NodeView, 'links'>;
}

export class HostVolumes {
  readonly registry: VolumeRegistry;
  readonly calls: ActorRef<CallNews>;
  readonly #parts: VolumesParts;
  readonly #host: VolumeHost;

  constructor(actors: ActorHost, host: VolumeHost, parts: VolumesParts) {
    this.#parts = parts;
    this.#host = host;
    this.registry = new VolumeRegistry(parts, host, (files) => this.#findShared(files));
    const actor = callActor({
      send: (peer, body) => parts.links.send(peer, { from: VOLUMES, to: VOLUMES, body }),
      serve: (said, done) => runSteps(host.clock, answerPeer(host, said), done),
    });
    this.calls = actors.spawn({ ...actor, name: VOLUMES });
  }

  checkBoot(vm: string, spec: StoredSpec, done: Completion<void>): void {
    runSteps(this.#host.clock, this.registry.checkBoot(vm, spec), done);
  }

  /** `guest` must have `describe` and `images`. */
  describe(
    guest: Guest,
    wishes: MigrationRequestOptions & { readonly to: string },
    done: Completion<GuestDescription>,
  ): void {
    runSteps(this.#host.clock, describeWithVolumes(this.#route(wishes.to), guest, wishes), done);
  }

  /** The last check before a frozen VM is handed to `to`. Completes at once if all was proven. */
  checkFrozen(to: string, launchJson: string, done: Completion<void>): void {
    const unproven = unprovenIn(launchJson);
    if (unproven.length === 0) return done(succeeded(undefined));
    const { clock } = this.#host;
    let isLate = false;
    const timer = clock.setTimer(clock.nowUs() + SAMPLE_WITHIN_US, () => {
      isLate = true;
      const files = unproven.map(({ file }) => file).join(', ');
      const what = `${this.#parts.self} and ${to} could not compare ${files} in time`;
      const hint = 'Check that the storage answers on both hosts, and migrate again.';
      done(failed(new DwcpError('ERR_DWCP_TIMEOUT', what, { hint })));
    });
    runSteps(clock, compareFlushed(this.#route(to), unproven), (outcome) => {
      timer.cancel();
      if (!isLate) done(outcome);
    });
  }

  *#findShared(files: readonly string[]): Steps<readonly string[]> {
    const routes = [...this.#parts.view.links.keys()].map((peer) => this.#route(peer));
    const proven: string[] = [];
    for (const route of routes.filter(({ isOlder }) => !isOlder).slice(0, PEERS_ASKED_MAX)) {
      const open = files.filter((file) => !proven.includes(file));
      if (open.length === 0) break;
      const found = yield* tryCall<readonly string[]>((done) =>
        runSteps(this.#host.clock, findShared(route, open), done),
      );
      if (found.ok) proven.push(...found.value);
    }
    return proven;
  }

  #route(to: string): Route {
    const { self: from, links } = this.#parts;
    const isOlder = links.featuresOf(to)?.includes(VOLUMES) === false;
    return { host: this.#host, from, to, isOlder, compare: (asked) => this.#compare(to, asked) };
  }

  *#compare(peer: string, request: readonly Question[]): Steps<readonly Compared[]> {
    if (request.length === 0) return [];
    const { links, random } = this.#parts;
    if (links.featuresOf(peer) === null) throw linkDown(peer);
    const id = randomHex(random, 8);
    const said = yield* call((done) =>
      tell(this.calls, { type: 'call', id, peer, request, done }, done),
    );
    return readAnswers(request, said);
  }
}
