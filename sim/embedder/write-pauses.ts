/**
 * Applies `pause-at-write`. A program that reads, decides and writes is wrong only if it stalls just
 * before its write or its call about a VM, and a pause at a random time seldom hits that moment.
 */

import type { SpawnedNode } from '../../src/actors/assembly/spawn.ts';
import type { DwcpNode } from '../../src/api/node.ts';
import { pause } from '../world/faults.ts';
import type { SimHost, World } from '../world/world.ts';

interface PendingPause {
  /** A collection, or a call about a VM. */
  readonly target: string;
  readonly hit: (writer: SimHost) => void;
}

export class WritePauses {
  readonly #world: World;
  readonly #usedTargets = new Set<string>();
  readonly #pending = new Set<PendingPause>();

  constructor(world: World) {
    this.#world = world;
    world.faultHandlers.set('pause-at-write', () => this.#usedTargets.size > 0 && this.#begin());
  }

  watch(host: SimHost, { ownership }: SpawnedNode): void {
    const propose = ownership.propose.bind(ownership);
    ownership.propose = (commands, ...rest) => {
      const writes = commands.flatMap((command) =>
        command.type === 'batch' ? command.writes : [],
      );
      for (const { key } of writes) this.#onUse(host, key.slice(0, key.indexOf('/')));
      return propose(commands, ...rest);
    };
  }

  watchVmCalls(host: SimHost, node: DwcpNode): void {
    const { vms } = node;
    const watched =
      <Args extends unknown[], Result>(name: string, call: (...args: Args) => Result) =>
      (...args: Args): Result => {
        // No collection has such a name.
        this.#onUse(host, `/${name}`);
        return call(...args);
      };
    vms.define = watched('define', vms.define);
    vms.start = watched('start', vms.start);
    vms.stop = watched('stop', vms.stop);
    node.migrate = watched('migrate', node.migrate.bind(node));
  }

  /** Draws a target first, so that frequent writes do not hide the rare ones. */
  #begin(): () => void {
    const targets = [...this.#usedTargets];
    const drawn = this.#world.random('pause-at-write').below(targets.length);
    const target = targets[drawn] as string;
    const act = target.startsWith('/') ? 'made a call about a VM' : 'wrote a document';
    let resume: (() => void) | null = null;
    const pending: PendingPause = {
      target,
      hit: (writer) => {
        this.#world.sometimes(`a host was paused just before it ${act}`);
        resume = pause(writer);
      },
    };
    this.#pending.add(pending);
    return () => {
      this.#pending.delete(pending);
      resume?.();
    };
  }

  #onUse(host: SimHost, target: string): void {
    this.#usedTargets.add(target);
    for (const pending of this.#pending) {
      if (pending.target === target && this.#pending.delete(pending)) pending.hit(host);
    }
  }
}
