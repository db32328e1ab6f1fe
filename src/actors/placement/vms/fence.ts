/**
 * The fence: this host's own proof that the owner of a VM is off. No other host's word counts, neither that the owner is dead
 * nor that a command succeeded.
 */
import type { Fencing } from '../../../ports/vms.ts';
import type { VmOwnership } from '../../../protocols/ownership/types.ts';
import { DwcpError } from '../../../util/errors.ts';
import type { ShelfParts } from '../../consensus/shelf.ts';

export interface FenceParts extends Pick<ShelfParts, 'self' | 'applied'> {
  readonly fencing: Fencing;
  /** The hosts that membership calls dead, and to which no link stands. */
  readonly deadHosts: () => readonly string[];
  readonly hasLeader: () => boolean;
  readonly nowMs: () => number;
  /** Resolves with null on success, and else with what went wrong. */
  readonly run: (host: string) => Promise<string | null>;
}

interface Death {
  /** A host whose agent started meanwhile has to die anew. */
  readonly life: number | undefined;
  dueMs: number;
  /** The command runs once for all VMs of the host. Success proves nothing about VMs that the host got later. */
  attempt: {
    readonly vms: readonly VmOwnership[];
    readonly problem: Promise<string | null>;
  } | null;
}

export class Fence {
  readonly #parts: FenceParts;
  #deaths = new Map<string, Death>();

  constructor(parts: FenceParts) {
    this.#parts = parts;
  }

  /** The hosts that have been dead for long enough. A death counts from the first look that sees it. */
  look(): readonly string[] {
    const { applied, fencing, deadHosts, nowMs } = this.#parts;
    const deathOf = (host: string): Death => {
      const known = this.#deaths.get(host);
      const life = applied.machine.lifeOf(host)?.life;
      if (known !== undefined && known.life === life) return known;
      return { life, dueMs: nowMs() + fencing.afterMs, attempt: null };
    };
    // Without a leader this host may be the host that is cut off, so that time does not count.
    const isBlind = fencing.command.length === 0 || !this.#parts.hasLeader();
    const dead = isBlind ? [] : deadHosts();
    this.#deaths = new Map(dead.map((host) => [host, deathOf(host)]));
    return [...this.#deaths].flatMap(([host, { dueMs }]) => (dueMs <= nowMs() ? host : []));
  }

  /** The returned check throws `ERR_DWCP_NOT_OWNER` once today's owner of `vm` has started again. */
  watchOwner(vm: string): () => void {
    const { applied } = this.#parts;
    const owner = applied.machine.get(vm)?.owner ?? '';
    const life = applied.machine.lifeOf(owner)?.life;
    return () => {
      if (applied.machine.lifeOf(owner)?.life === life) return;
      throw new DwcpError('ERR_DWCP_NOT_OWNER', `"${owner}" came back while "${vm}" was claimed`, {
        hint: 'See that the VM does not run there, then start the VM with dwcp vm start.',
      });
    };
  }

  /** Resolves with the epoch under which `vm` certainly runs no more. Rejects with `ERR_DWCP_NOT_OWNER`. */
  async secure(vm: string): Promise<number> {
    const { self, applied, fencing, nowMs, run } = this.#parts;
    const owner = applied.machine.get(vm)?.owner ?? '';
    const unfenced = (why: string): DwcpError =>
      new DwcpError('ERR_DWCP_NOT_OWNER', `"${self}" has not fenced "${owner}": ${why}`);
    if (fencing.command.length === 0) throw unfenced('fencing.command is not set');
    const death = this.look().includes(owner) ? this.#deaths.get(owner) : undefined;
    if (death === undefined) throw unfenced('fencing.afterMs has not passed');
    death.attempt ??= { vms: applied.machine.inUse(owner), problem: run(owner) };
    const fenced = death.attempt.vms.find((each) => each.vm === vm && each.owner === owner);
    const problem = await death.attempt.problem;
    this.look();
    if (this.#deaths.get(owner) !== death) throw unfenced('that host came back');
    if (problem === null && fenced !== undefined) return fenced.epoch;
    death.attempt = null;
    death.dueMs = nowMs() + fencing.afterMs;
    throw unfenced(problem ?? `"${vm}" came there after the command`);
  }
}
