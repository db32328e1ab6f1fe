/**
 * Expires peers that contacted this host but never joined the cluster, such as a host that died
 * while joining.
 */
import type { LinkNeedsParts } from './link-needs.ts';

/** Well above the timeout of `host join`. */
const TIMEOUT_US = 60_000_000;

export class Strangers {
  readonly #parts: LinkNeedsParts;
  /** When each of these peers was first seen without a link. */
  #silentUs = new Map<string, number>();

  constructor(parts: LinkNeedsParts) {
    this.#parts = parts;
  }

  /**
   * The peers to forget now. Empty unless this host is receiving the log, which says who is a
   * member.
   */
  overdue(nowUs: number): readonly string[] {
    const { self, log, peers, view } = this.#parts;
    const { hosts } = log.machine;
    const known = hosts.get(self) !== null && log.group().leader !== null ? peers.list() : [];
    const silent = known.filter(
      ({ id }) => hosts.get(id) === null && !view.links.has(id) && !peers.isConfigured(id),
    );
    this.#silentUs = new Map(silent.map(({ id }) => [id, this.#silentUs.get(id) ?? nowUs]));
    return [...this.#silentUs].flatMap(([id, sinceUs]) =>
      nowUs - sinceUs >= TIMEOUT_US ? [id] : [],
    );
  }
}
