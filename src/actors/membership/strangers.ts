/** A stranger has called this host and is not in the group. A stranger that died while it joined is forgotten. */
import type { LinkNeedsParts } from './link-needs.ts';

/** Well above the time for which `host join` waits. */
const PATIENCE_US = 60_000_000;

export class Strangers {
  readonly #parts: LinkNeedsParts;
  /** The time since which each stranger has had no link. */
  #silentUs = new Map<string, number>();

  constructor(parts: LinkNeedsParts) {
    this.#parts = parts;
  }

  /** The strangers to forget now. Only a host that hears the log can tell who is a stranger. */
  overdue(nowUs: number): readonly string[] {
    const { self, log, peers, view } = this.#parts;
    const { hosts } = log.machine;
    const known = hosts.get(self) !== null && log.group().leader !== null ? peers.list() : [];
    const silent = known.filter(
      ({ id }) => hosts.get(id) === null && !view.links.has(id) && !peers.isConfigured(id),
    );
    this.#silentUs = new Map(silent.map(({ id }) => [id, this.#silentUs.get(id) ?? nowUs]));
    return [...this.#silentUs].flatMap(([id, sinceUs]) =>
      nowUs - sinceUs >= PATIENCE_US ? [id] : [],
    );
  }
}
