/**
 * Decides which peers this host may link with, and whether it may vote. This is not a real actor,
 * because a link needs the decision synchronously, before it delivers the peer's first message.
 */

import {
  areSiblings,
  areTwoClusters,
  type IntroducedHost,
  type Introduction,
  isOtherDirectory,
  type KnownStart,
  startOf,
  succeeds,
  withNews,
} from '../../protocols/consensus/introduction.ts';
import {
  type OwnSeat,
  type OwnStart,
  startVerdict,
  type Witness,
} from '../../protocols/consensus/start-verdict.ts';
import { directoryIdOf, LATEST_FORMAT } from '../../protocols/ownership/upgrade.ts';
import { absentHosts, recoveryOf } from '../../protocols/recovery/record.ts';
import type { DwcpError } from '../../util/errors.ts';
import type { ActorRef, TellResult } from '../host/system.ts';
import type { LinkGuard } from '../link/spawn.ts';
import type { PeerNews } from '../router.ts';
import type { AppliedLog } from './applied-log.ts';
import {
  earlierCluster,
  excluded,
  olderRelease,
  siblingCluster,
  twoClusters,
} from './cluster-errors.ts';
import { decodeIntroduction, encodeIntroduction } from './cluster-wire.ts';
import type { EngineWiring } from './engine.ts';

export const INTRODUCTION_PATH = 'introduction';

export interface GatekeeperOptions extends Pick<EngineWiring, 'send'> {
  readonly host: string;
  readonly start: OwnStart;
  /**
   * The cluster's identity and the voters' latest agent starts, as stored before this agent
   * restarted. They are needed at startup, when reading them from the log may lack a quorum.
   */
  readonly known: Introduction;
  readonly keep: (known: Introduction) => void;
  /** This host's replica number and the voters it started with, or null if it has no replica. */
  readonly seat: () => OwnSeat | null;
  readonly onOutdated: (witness: Witness) => void;
  /** This host has learned before that its cluster was recovered without it. */
  readonly isExcluded?: boolean;
  /** A peer says so now. This host may go on running only `ownedVms`. */
  readonly onExcluded?: (ownedVms: readonly string[]) => void;
}

interface Peer {
  /** What the peer said about its cluster on connecting. Null if it runs an older release. */
  readonly introduction: IntroducedHost | null;
  readonly refusal: DwcpError | null;
}

/**
 * How many peers are remembered, which equals the maximum cluster size. Beyond it, the least
 * recently seen peer is forgotten.
 */
const PEERS_MAX = 4096;
/** Keeps the handshake small. An absent host kills any further VMs, as it was declared off. */
const OWNED_VMS_MAX = 200;

export class Gatekeeper implements LinkGuard, ActorRef<PeerNews> {
  readonly path = '/gatekeeper';
  readonly incarnation = 0;
  readonly #options: GatekeeperOptions;
  /**
   * What each peer said about its cluster when it connected. Entries are kept after the peer
   * disconnects, because that information stays valid.
   */
  readonly #peers = new Map<string, Peer>();
  readonly #linked = new Set<string>();
  #log: AppliedLog | null = null;
  #known: Introduction;
  /**
   * The current and former voters. For each, this host tells its peers about the most recent start
   * of that voter's agent process that it knows of.
   */
  #watched: readonly string[] = [];
  #era = 0;
  #mayVote = true;
  #isExcluded: boolean;

  constructor(options: GatekeeperOptions) {
    this.#options = options;
    this.#known = options.known;
    this.#isExcluded = options.isExcluded === true;
  }

  watch(log: AppliedLog): void {
    this.#log = log;
    log.entryListeners.push(() => this.#learn(log));
    log.hostListeners.push(() => this.#watchVoters(log));
    this.#watchVoters(log);
  }

  get identity(): string | null {
    return this.#known.identity;
  }

  get mayVote(): boolean {
    return this.#mayVote && !this.#isExcluded;
  }

  /** Whether the peer runs a current release. Older releases send no introduction message. */
  isUpgraded(peer: string): boolean {
    return (this.#peers.get(peer)?.introduction ?? null) !== null;
  }

  /** Whether the peer has connected without an introduction, as releases before data format 3 do. */
  predatesFormat(peer: string): boolean {
    return this.#peers.get(peer)?.introduction === null;
  }

  /**
   * Refuses to start VMs if a peer belongs to an earlier cluster, meaning that it knows this host
   * or one of our initial voters from before our log began. Hosts that our log knows are exempt, so
   * neither a faulty member nor the hosts of a later bootstrap can block this cluster. A peer that
   * was recovered separately is no member, whatever our log says.
   */
  refusalToStart(): DwcpError | null {
    const { host, start } = this.#options;
    if (this.#isExcluded) return excluded(host);
    // Do not refuse until the log has recorded this agent's start. Before that, our copy of the log
    // may simply be behind, and no command can complete anyway.
    if (this.#log?.hasCaughtUp !== true) return null;
    const { machine } = this.#log;
    for (const [peer, { introduction, refusal }] of this.#peers) {
      if (introduction === null) continue;
      const mayBeSibling = refusal !== null && machine.charter.era.engine === 'raft';
      if (mayBeSibling && areSiblings(this.#own(), introduction)) return siblingCluster(host, peer);
      if (machine.bootOf(peer) !== null || startOf(this.#known, peer) !== null) continue;
      const { initialVoters } = machine.hosts;
      const sharesInitialVoter = initialVoters.some((each) => startOf(introduction, each) !== null);
      const knewThisHost = isOtherDirectory(startOf(introduction, host), start.directoryId);
      if (sharesInitialVoter && (refusal !== null || knewThisHost)) return earlierCluster(peer);
    }
    return null;
  }

  introduction(peer: string): Uint8Array {
    const own = this.#own();
    if (!own.formerIdentities?.length || this.#hasSurvived(peer)) return encodeIntroduction(own);
    const owned = this.#log?.machine.list().filter(({ owner }) => owner === peer) ?? [];
    const ownedVms = owned.slice(0, OWNED_VMS_MAX).map(({ vm }) => vm);
    return encodeIntroduction({ ...own, exclusion: { ownedVms } });
  }

  met(peer: string, bytes: Uint8Array): void {
    const said = decodeIntroduction(bytes);
    this.#judge(peer, said === null ? null : { ...said, host: peer });
    const [oldest] = this.#peers.keys();
    if (this.#peers.size > PEERS_MAX && oldest !== undefined) this.#peers.delete(oldest);
    this.#judgeStart();
    const isTrusting = this.#log?.machine.charter.era.engine === 'raft';
    if (!said?.exclusion || !isTrusting || !succeeds(said, this.#known)) return;
    this.#isExcluded = true;
    this.#options.onExcluded?.(said.exclusion.ownedVms);
  }

  refusalOf(peer: string): DwcpError | null {
    // Otherwise a rejoining host could get the old cluster's state from this one.
    if (this.#isExcluded) return excluded(this.#options.host);
    const { introduction, refusal = null } = this.#peers.get(peer) ?? {};
    const format = this.#log?.machine.upgrade.format ?? 3;
    const isTooOld = introduction && (introduction.format ?? 3) < format;
    return refusal ?? (isTooOld ? olderRelease(peer, this.identity ?? '') : null);
  }

  tell(news: PeerNews): TellResult {
    if (news.type === 'envelope') this.met(news.peer, news.envelope.body ?? new Uint8Array());
    else if (news.type === 'linkDown') this.#linked.delete(news.peer);
    else {
      this.#linked.add(news.peer);
      // Tell the peer again which cluster we are in: we may have learned that since the handshake.
      this.#introduce(news.peer);
    }
    return 'accepted';
  }

  #watchVoters(log: AppliedLog): void {
    const { hosts } = log.machine;
    const seated = hosts.list().flatMap(({ host, seat }) => (seat === 'none' ? [] : host));
    const former = this.#known.starts.map(({ host }) => host);
    this.#watched = [...new Set([...hosts.initialVoters, ...seated, ...former])];
    this.#learn(log);
  }

  #learn({ machine }: AppliedLog): void {
    const era = machine.charter.era.number;
    const starts = this.#watched.flatMap((host): KnownStart[] => {
      const [boot, number] = [machine.bootOf(host), machine.hosts.get(host)?.number];
      return boot === null || number === undefined ? [] : [{ host, number, era, ...boot }];
    });
    const before = this.#known;
    const { identity } = machine.upgrade;
    // A forced recovery begins a new era, and is the only way in which an identity changes.
    const isRenamed = era !== this.#era && succeeds(this.#own(), before);
    this.#known = withNews(isRenamed ? { ...before, identity } : before, identity, starts);
    if (this.#known !== before) this.#options.keep(this.#known);
    // Recheck all peers when our knowledge changes, but only until we know the cluster's identity.
    // After that only identities are compared, and ours never changes.
    if (this.#known !== before && before.identity === null) {
      for (const [peer, { introduction }] of [...this.#peers]) this.#judge(peer, introduction);
      for (const peer of this.#linked) this.#introduce(peer);
    }
    if (era !== this.#era) this.#judgeStart();
    this.#era = era;
  }

  #introduce(peer: string): void {
    if (!this.isUpgraded(peer)) return;
    const path = INTRODUCTION_PATH;
    this.#options.send(peer, { from: path, to: path, body: this.introduction(peer) });
  }

  #judge(peer: string, introduction: IntroducedHost | null): void {
    const refusal = this.#objection(peer, introduction);
    this.#peers.delete(peer);
    this.#peers.set(peer, { introduction, refusal });
  }

  #objection(peer: string, introduction: IntroducedHost | null): DwcpError | null {
    const own = this.#own();
    if (introduction === null) {
      return own.identity === null ? null : olderRelease(peer, own.identity);
    }
    if (areSiblings(own, introduction)) return siblingCluster(own.host, peer);
    if (succeeds(introduction, own)) return introduction.exclusion ? excluded(own.host) : null;
    const lastDirectory = directoryIdOf(this.#log?.machine.bootOf(peer)?.nonce ?? '');
    const isMember = lastDirectory === introduction.directoryId;
    if (isMember && !this.#hasSurvived(peer)) return excluded(peer);
    // A survivor keeps its link, over which it fetches the recovered state.
    if (succeeds(own, introduction)) return isMember ? null : excluded(peer);
    return areTwoClusters(own, introduction) ? twoClusters(own, introduction) : null;
  }

  #own(): IntroducedHost {
    const formerIdentities =
      this.#log === null ? [] : recoveryOf(this.#log.machine).formerIdentities;
    return { ...this.#known, host: this.#options.host, formerIdentities, format: LATEST_FORMAT };
  }

  #hasSurvived(peer: string): boolean {
    const machine = this.#log?.machine;
    return machine?.hosts.has(peer) === true && !absentHosts(machine).includes(peer);
  }

  #judgeStart(): void {
    const { host, start: own, seat, onOutdated } = this.#options;
    const witnesses = [...this.#peers].flatMap(([peer, { introduction, refusal }]): Witness[] => {
      const start = introduction === null || refusal !== null ? null : startOf(introduction, host);
      return start === null ? [] : [{ peer, start }];
    });
    const verdict = startVerdict(own, seat(), witnesses);
    this.#mayVote = verdict.type === 'vote';
    if (verdict.type === 'halt') onOutdated(verdict.witness);
  }
}
