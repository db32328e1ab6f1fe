/**
 * Storage that stops answering a host's agent, as its calls meet it: they wait up to their time
 * limit, and are then refused at once until it answers again. The guests' own requests go on,
 * unless the host's link to the shared volume is closed.
 */
import { hungStorageError } from '../../../src/hypervisors/storage/calls.ts';
import { type Completion, failed } from '../../../src/util/errors.ts';
import type { SimHost } from '../../world/world.ts';
import type { StorageLink } from './storage-link.ts';

const ANSWER_LIMIT_US = 10_000_000;
const POLL_INTERVAL_US = 250_000;
/** On both sides of the limit. */
const HANGS_US = [300_000, 3_000_000, 12_000_000, 20_000_000];

export class StorageHangs {
  /** Asked at each call, so that a hang begins at any step of an operation. */
  beginsNow: () => boolean = () => false;
  readonly #host: SimHost;
  readonly #link: StorageLink;
  #hang = { mount: '', sinceUs: 0, untilUs: 0 };

  constructor(host: SimHost, link: StorageLink) {
    this.#host = host;
    this.#link = link;
  }

  /** Hangs the mount that `path` is on, in place of any other. */
  begin(path: string, forUs: number): void {
    const { nowUs } = this.#host.world;
    this.#hang = { mount: mountOf(path), sinceUs: nowUs, untilUs: nowUs + forUs };
  }

  end(): void {
    this.#hang.untilUs = 0;
  }

  /** Calls `answer` once the storage of all `paths` answers, or else fails `done`. */
  pass(paths: readonly string[], done: Completion<never>, answer: () => void): void {
    const [first] = paths;
    if (first !== undefined && !this.#isHung && this.beginsNow()) {
      const index = this.#host.random('hung storage').below(HANGS_US.length);
      this.begin(first, HANGS_US[index] ?? 0);
    }
    this.#await(paths, done, answer);
  }

  /** As `pass`, for a call that only a closed link holds up. */
  passLink(paths: readonly string[], done: Completion<never>, answer: () => void): void {
    if (this.#link.isOpen) answer();
    else this.#await(paths, done, answer);
  }

  get #isHung(): boolean {
    return this.#host.world.nowUs < this.#hang.untilUs;
  }

  #hungSinceUs(path: string): number | null {
    if (!this.#link.isOpen && path.startsWith(this.#link.mount)) return this.#link.closedSinceUs;
    return this.#isHung && mountOf(path) === this.#hang.mount ? this.#hang.sinceUs : null;
  }

  #await(paths: readonly string[], done: Completion<never>, answer: () => void): void {
    const { world } = this.#host;
    const path = paths.find((each) => this.#hungSinceUs(each) !== null);
    if (path === undefined) return answer();
    const isKnown = world.nowUs >= (this.#hungSinceUs(path) ?? 0) + ANSWER_LIMIT_US;
    world.sometimes('a call on hung storage was refused', isKnown);
    const refuse = (): void => done(failed(hungStorageError(path, 'its storage does not answer')));
    if (isKnown) this.#host.after(100, 'hung storage', refuse);
    else this.#host.after(POLL_INTERVAL_US, 'hung storage', () => this.#await(paths, done, answer));
  }
}

/** Each top directory is a mount. */
function mountOf(path: string): string {
  return path.split('/')[1] ?? '';
}
