/**
 * One host's network path to the shared volume. While it is cut or blocked, the guests' writes wait
 * in the host's kernel, and land once it is open again, even if their process has died. The images
 * get their contents at once, so this notes only whose writes still wait.
 */
import type { World } from '../../world/world.ts';

/** How long the server keeps the locks of a silent host. Far less than in reality. */
export const LOCK_LEASE_US = 25_000_000;

/** A VM's process, as its storage sees it. */
export interface VolumeClient {
  readonly vm: string;
  readonly host: string;
  readonly isAlive: boolean;
  readonly silentSinceUs: number | null;
  readonly block: { readonly isUntraceable: boolean };
}

export class StorageLink {
  /** How the paths on the volume begin. */
  readonly mount: string;
  /** Null while the volume answers. */
  closedSinceUs: number | null = null;
  /** The guests' own requests hang their QEMUs' main loops. Otherwise only commands do. */
  hangsMainLoops = false;
  onLanded: (writer: VolumeClient) => void = () => {};
  readonly #world: World;
  readonly #blockers = new Set<object>();
  readonly #writers = new Set<VolumeClient>();
  readonly #waiters: (() => void)[] = [];
  #cuts = 0;

  constructor(world: World, mount: string) {
    this.mount = mount;
    this.#world = world;
  }

  get isOpen(): boolean {
    return this.closedSinceUs === null;
  }

  get isBlocked(): boolean {
    return this.#blockers.size > 0;
  }

  /** The server gives this host's locks to whoever asks. It keeps them if nobody does. */
  get haveLocksExpired(): boolean {
    return this.#world.nowUs >= (this.closedSinceUs ?? Infinity) + LOCK_LEASE_US;
  }

  /** The processes whose writes wait. */
  get writers(): ReadonlySet<VolumeClient> {
    return this.#writers;
  }

  /** Cuts overlap, so each `1` needs its `-1`. */
  cut(change: 1 | -1): void {
    this.#cuts += change;
    this.#update();
  }

  /** The host itself stops its traffic, until every blocker has called `unblock`. */
  block(blocker: object): void {
    this.#blockers.add(blocker);
    this.#update();
  }

  unblock(blocker: object): void {
    this.#blockers.delete(blocker);
    this.#update();
  }

  noteWrite(writer: VolumeClient): void {
    if (!this.isOpen) this.#writers.add(writer);
  }

  discardWritesOf(writer: VolumeClient): void {
    this.#writers.delete(writer);
  }

  whenOpen(run: () => void): void {
    if (this.isOpen) run();
    else this.#waiters.push(run);
  }

  /** Call it once the host's processes have died. */
  losePower(): void {
    this.#writers.clear();
    this.#blockers.clear();
    this.#update();
  }

  #update(): void {
    if (this.#cuts > 0 || this.isBlocked) {
      this.closedSinceUs ??= this.#world.nowUs;
      return;
    }
    this.closedSinceUs = null;
    for (const writer of this.#writers) this.onLanded(writer);
    this.#writers.clear();
    for (const run of this.#waiters.splice(0)) this.whenOpen(run);
  }
}
