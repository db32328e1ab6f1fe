/**
 * Applies `pause-at-write`. A program that reads, decides and writes is wrong only if it stalls just
 * before its write or its call about a VM, and a pause at a random time seldom hits that moment.
 */

import type { SpawnedNode } from '../../src/actors/assembly/spawn.ts';
import type { DwcpNode } from '../../src/api/node.ts';
import { pause } from '../world/faults.ts';
import type { SimHost, World } from '../world/world.ts';

/** Once another host has done the same, a paused one sleeps on for at most this long. */
const OVERTAKEN_MAX_US = 8_000_000;

/** One fault, which pauses one host after another. */
interface Trap {
  /** A collection, or a call about a VM. If none had been used yet, the first one will do. */
  target: string | undefined;
  caught: { readonly host: SimHost; readonly resume: () => void; isOvertaken: boolean } | null;
}

export class WritePauses {
  readonly #world: World;
  readonly #usedTargets = new Set<string>();
  readonly #traps = new Set<Trap>();

  constructor(world: World) {
    this.#world = world;
    world.faultHandlers.set('pause-at-write', () => this.#begin());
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
    const [define, undefine] = [watched('define', vms.define), watched('undefine', vms.define)];
    vms.define = (vm, spec, options) => (spec === null ? undefine : define)(vm, spec, options);
    vms.start = watched('start', vms.start);
    vms.stop = watched('stop', vms.stop);
    node.migrate = watched('migrate', node.migrate.bind(node));
  }

  #begin(): () => void {
    const trap: Trap = { target: this.#drawTarget(), caught: null };
    this.#traps.add(trap);
    return () => {
      this.#traps.delete(trap);
      trap.caught?.resume();
    };
  }

  /** The target is drawn before the write, so that frequent writes do not hide the rare ones. */
  #drawTarget(): string | undefined {
    const targets = [...this.#usedTargets];
    return targets[this.#world.random('pause-at-write').below(Math.max(1, targets.length))];
  }

  #onUse(host: SimHost, target: string): void {
    this.#usedTargets.add(target);
    for (const trap of this.#traps) {
      trap.target ??= target;
      if (trap.target !== target) continue;
      if (trap.caught === null) this.#catch(trap, host, target);
      else if (trap.caught.host !== host && !trap.caught.isOvertaken) {
        trap.caught.isOvertaken = true;
        this.#releaseSoon(trap);
      }
    }
  }

  #catch(trap: Trap, host: SimHost, target: string): void {
    const resume = pause(host);
    if (resume === null) return;
    trap.caught = { host, resume, isOvertaken: false };
    const act = target.startsWith('/') ? 'made a call about a VM' : 'wrote a document';
    this.#world.sometimes(`a host was paused just before it ${act}`);
  }

  /** The call is late enough now. A host that slept on might be fenced, and never make it. */
  #releaseSoon(trap: Trap): void {
    const world = this.#world;
    const atUs = world.nowUs + world.random('pause-at-write').below(OVERTAKEN_MAX_US);
    world.schedule(atUs, 'heal', 'pause-at-write', null, () => {
      if (!this.#traps.has(trap)) return;
      trap.caught?.resume();
      trap.caught = null;
      trap.target = this.#drawTarget();
    });
  }
}
