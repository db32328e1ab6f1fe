/**
 * Applies `pause-at-write`. A program that reads, decides and writes is wrong only if it stalls just
 * before its write, and a pause at a random time seldom hits that moment.
 */
import type { SpawnedNode } from '../../src/actors/assembly/spawn.ts';
import { pause } from '../world/faults.ts';
import type { SimHost, World } from '../world/world.ts';

interface PendingPause {
  readonly collection: string;
  readonly hit: (writer: SimHost) => void;
}

export class WritePauses {
  readonly #world: World;
  readonly #writtenCollections = new Set<string>();
  readonly #pending = new Set<PendingPause>();

  constructor(world: World) {
    this.#world = world;
    world.faultHandlers.set(
      'pause-at-write',
      () => this.#writtenCollections.size > 0 && this.#begin(),
    );
  }

  watch(host: SimHost, { ownership }: SpawnedNode): void {
    const propose = ownership.propose.bind(ownership);
    ownership.propose = (commands, ...rest) => {
      const writes = commands.flatMap((command) =>
        command.type === 'batch' ? command.writes : [],
      );
      for (const { key } of writes) this.#onWrite(host, key);
      return propose(commands, ...rest);
    };
  }

  /** Draws a collection first, so that frequent writes do not hide the rare ones. */
  #begin(): () => void {
    const collections = [...this.#writtenCollections];
    const drawn = this.#world.random('pause-at-write').below(collections.length);
    let resume: (() => void) | null = null;
    const pending: PendingPause = {
      collection: collections[drawn] as string,
      hit: (writer) => {
        this.#world.sometimes('a host was paused just before it wrote a document');
        resume = pause(writer);
      },
    };
    this.#pending.add(pending);
    return () => {
      this.#pending.delete(pending);
      resume?.();
    };
  }

  #onWrite(host: SimHost, key: string): void {
    const collection = key.slice(0, key.indexOf('/'));
    this.#writtenCollections.add(collection);
    for (const pending of this.#pending) {
      if (pending.collection === collection && this.#pending.delete(pending)) pending.hit(host);
    }
  }
}
