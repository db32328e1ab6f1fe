/**
 * Failure detection by SWIM with the Lifeguard extensions, over the neighbours of `rings.ts`. The
 * replicated log, not this protocol, defines membership and VM ownership: being declared dead here
 * takes no VM from a host.
 *
 *   alive -- two probes in a row failed --> suspect -- not refuted in time --> dead
 *     ^------ refutes it with a higher incarnation --'-------------------------'
 *
 * A host may declare a peer dead only if its own probes of that peer failed, and only while it
 * still hears from some other host. An isolated host cannot tell whether its peers or its own
 * network failed.
 */
import type { HostSigner } from '../../ports/group/host-signer.ts';
import type { RandomStream } from '../../ports/random.ts';
import { GossipQueue } from './gossip.ts';
import { hasValidIncarnationProof, incarnationSigningInput } from './incarnation.ts';
import { MemberTable } from './members.ts';
import { PROBE_STEPS, type Probe, ProbeTargetPicker } from './probe.ts';
import { GossipRings } from './rings.ts';
import { SUSPICION_CONFIRMATIONS, suspicionTimeoutUs } from './suspicion.ts';
import type {
  Health,
  MembershipEffect,
  MembershipInput,
  MembershipMessage,
  MemberUpdate,
} from './types.ts';

export interface MembershipOptions {
  readonly self: string;
  /** Must be higher than any incarnation that this host used before it restarted. */
  readonly incarnation: number;
  readonly random: RandomStream;
  readonly hostSigner: HostSigner;
}

export const PROBE_INTERVAL_US = 1_000_000;
const GOSSIP_INTERVAL_US = 200_000;
const INDIRECT_PROBE_HELPERS_MAX = 3;
/**
 * The cap on this host's Lifeguard "local health" score, which rises when the host itself seems
 * slow. Probe timeouts are multiplied by the score plus one.
 */
const LOCAL_HEALTH_SCORE_MAX = 7;
/**
 * A host that hears from no peer for this many probe intervals considers itself isolated, and
 * declares nobody dead. About three peers would normally have probed it in that time.
 */
const ISOLATED_AFTER_SILENT_INTERVALS = 3;
/**
 * How long two hosts' member table checksums may differ before the hosts exchange full tables.
 * Gossip takes about this long to spread, so a longer difference means a lost update.
 */
const DIGEST_MISMATCH_GRACE_US = 3_000_000;
const TABLE_REQUEST_INTERVAL_US = 10_000_000;
/**
 * The most updates per table message, since their signatures are verified in one event loop turn.
 */
const TABLE_UPDATES_PER_MESSAGE = 64;

type MessageBody<T> = T extends unknown
  ? Omit<T, 'incarnation' | 'proof' | 'digest' | 'statements'>
  : never;
type DigestMismatch = {
  readonly localDigest: number;
  readonly peerDigest: number;
  readonly atUs: number;
};

export class Membership {
  readonly #self: string;
  readonly #random: RandomStream;
  readonly #hostSigner: HostSigner;
  readonly #members = new MemberTable();
  readonly #gossipQueue = new GossipQueue();
  readonly #probeTargetPicker: ProbeTargetPicker;
  #rings = new GossipRings([]);
  #neighbours: readonly string[] = [];
  #currentProbe: Probe | null = null;
  #probeTimerDueUs = 0;
  #lastProbeSequence = 0;
  #isGossipScheduled = false;
  /**
   * Lifeguard's local health score. It rises with each sign that this host or its network is at
   * fault.
   */
  #localHealthScore = 0;
  #lastMessageReceivedAtUs = Number.NEGATIVE_INFINITY;
  /** Peers whose last probe failed. A second failure makes them suspect. */
  readonly #peersWithFailedProbe = new Set<string>();
  readonly #digestMismatches = new Map<string, DigestMismatch>();
  /**
   * Peers whose member table checksum last matched ours. They already have the signature of our
   * incarnation number, so messages to them omit it.
   */
  readonly #peersWithSameDigest = new Set<string>();
  #lastTableRequestUs = Number.NEGATIVE_INFINITY;
  #hasReceivedMemberTable = false;
  #nowUs = 0;
  #effects: MembershipEffect[] = [];

  constructor({ self, incarnation, random, hostSigner }: MembershipOptions) {
    this.#hostSigner = hostSigner;
    this.#self = self;
    this.#setOwnIncarnation(incarnation);
    this.#random = random;
    this.#probeTargetPicker = new ProbeTargetPicker(random);
  }

  healthOf(host: string): Health {
    return this.#members.get(host).health;
  }

  /** Equal on hosts that have the same member table. See {@link Members.digest}. */
  get digest(): number {
    return this.#members.digest;
  }

  get suspectCount(): number {
    return this.#members.suspicions.size;
  }

  step(input: MembershipInput): readonly MembershipEffect[] {
    this.#nowUs = input.nowUs;
    this.#effects = [];
    switch (input.type) {
      case 'hosts':
        this.#setRings(input.rings);
        break;
      case 'received':
        if (this.#rings.hosts.has(input.from)) this.#onMessage(input.from, input.message);
        break;
      case 'linkUp':
        if (this.#neighbours.includes(input.peer)) this.#sendInitialPing(input.peer);
        break;
      case 'linkDown':
        this.#probeTargetPicker.prioritize(input.peer);
        break;
      case 'renewed':
        this.#setOwnIncarnation(this.#incarnation + 1);
        this.#gossipSelfAlive();
        break;
      case 'timer':
        if (input.timer === 'gossip') this.#sendGossip();
        else this.#onProbeTimer();
        break;
    }
    return this.#effects;
  }

  get #incarnation(): number {
    return this.#members.get(this.#self).incarnation;
  }

  #setOwnIncarnation(incarnation: number): void {
    const proof = this.#hostSigner.sign(incarnationSigningInput(this.#self, incarnation));
    this.#members.set(this.#self, { health: 'alive', incarnation, proof, suspicion: null });
    this.#peersWithSameDigest.clear();
  }

  /** A statement about the newest incarnation of `member` that is known here. */
  #memberUpdateFor(member: string, health: Health): MemberUpdate {
    const { incarnation, proof } = this.#members.get(member);
    return { member, health, incarnation, proof };
  }

  // ---- neighbours -------------------------------------------------------------------------------

  #setRings(rings: GossipRings): void {
    const wasMember = this.#rings.hosts.has(this.#self);
    this.#rings = rings;
    const ownMember = this.#members.get(this.#self);
    this.#members.retainHosts(rings.hosts);
    this.#members.set(this.#self, ownMember);
    this.#peersWithSameDigest.clear();
    this.#updateNeighbours();
    if (wasMember || !rings.hosts.has(this.#self)) return;
    this.#hasReceivedMemberTable = false;
    // This host has just become a member. Until now no suspected host could send it a refutation,
    // so restart the timeouts of all open suspicions.
    for (const suspicion of this.#members.suspicions.values()) {
      suspicion.sinceUs = this.#nowUs;
      suspicion.accusers.clear();
    }
    if (this.#incarnation > 0) this.#gossipSelfAlive();
    this.#scheduleProbe(this.#nowUs + this.#random.below(PROBE_INTERVAL_US));
  }

  #updateNeighbours(): void {
    const isDead = (host: string): boolean => this.#members.isDead(host);
    const neighbours = this.#rings.neighboursOf(this.#self, isDead);
    this.#probeTargetPicker.setHosts(this.#rings.probeTargetsOf(this.#self, isDead));
    const isSame = neighbours.join() === this.#neighbours.join();
    if (isSame) return;
    this.#neighbours = neighbours;
    this.#gossipQueue.setNeighbours(neighbours);
    for (const host of this.#digestMismatches.keys()) {
      if (!neighbours.includes(host)) this.#digestMismatches.delete(host);
    }
    this.#effects.push({ type: 'neighbours', hosts: neighbours });
  }

  /**
   * Pings a peer, including any suspicion or death that we have recorded, so that it can refute it.
   */
  #sendInitialPing(peer: string): void {
    this.#send(peer, { type: 'ping', sequence: 0, origin: null }, this.#suspicionsAbout(peer));
    if (!this.#hasReceivedMemberTable) this.#sendMemberTable(peer, true);
  }

  // ---- probing ----------------------------------------------------------------------------------

  get #probeIntervalUs(): number {
    return PROBE_INTERVAL_US * (this.#localHealthScore + 1);
  }

  #scheduleProbe(atUs: number): void {
    this.#probeTimerDueUs = atUs;
    this.#effects.push({ type: 'setTimer', timer: 'probe', atUs });
  }

  #onProbeTimer(): void {
    const timerLatenessUs = this.#nowUs - this.#probeTimerDueUs;
    if (timerLatenessUs > PROBE_INTERVAL_US / 2) this.#onLateTimer(timerLatenessUs);
    const probe = this.#currentProbe;
    const step = PROBE_STEPS[probe?.nextStepIndex ?? 0];
    if (probe !== null && step !== undefined && !probe.isAnswered) return this.#sendProbe(probe);
    if (probe !== null) this.#concludeProbe(probe);
    this.#declareExpiredSuspectsDead();
    this.#beginProbe();
  }

  /**
   * Handles a timer that fired very late because this process was stalled. Replies may be waiting
   * unread, so the current probe is dropped and the suspicion timeouts are extended.
   */
  #onLateTimer(timerLatenessUs: number): void {
    this.#adjustLocalHealth(1);
    this.#currentProbe = null;
    this.#lastMessageReceivedAtUs = Math.min(
      this.#nowUs,
      this.#lastMessageReceivedAtUs + timerLatenessUs,
    );
    for (const suspicion of this.#members.suspicions.values()) suspicion.sinceUs += timerLatenessUs;
  }

  #beginProbe(): void {
    const intervalUs = this.#probeIntervalUs;
    let target = this.#probeTargetPicker.next();
    if (target !== null && this.#members.isDead(target)) {
      // Ping a dead host once in case it is back, without waiting for a reply.
      this.#sendInitialPing(target);
      target = this.#probeTargetPicker.next();
    }
    if (target === null || this.#members.isDead(target)) {
      this.#currentProbe = null;
      return this.#scheduleProbe(this.#nowUs + intervalUs);
    }
    this.#lastProbeSequence += 1;
    const probe: Probe = {
      target,
      sequence: this.#lastProbeSequence,
      startedUs: this.#nowUs,
      intervalUs,
      helpers: null,
      nextStepIndex: 0,
      isAnswered: false,
      hasHelperAcked: false,
    };
    this.#currentProbe = probe;
    this.#sendProbe(probe);
  }

  #pickIndirectProbeHelpers(target: string): readonly string[] {
    const isDead = (host: string): boolean => this.#members.isDead(host);
    const known = this.#rings.neighboursOf(target, isDead);
    const sharedNeighbours = known.filter(
      (host) => this.#neighbours.includes(host) && !isDead(host),
    );
    const helpers: string[] = [];
    while (helpers.length < INDIRECT_PROBE_HELPERS_MAX && sharedNeighbours.length > 0) {
      helpers.push(...sharedNeighbours.splice(this.#random.below(sharedNeighbours.length), 1));
    }
    return helpers;
  }

  #sendProbe(probe: Probe): void {
    const { target, sequence, startedUs, intervalUs } = probe;
    if (PROBE_STEPS[probe.nextStepIndex]?.sentBy === 'self') {
      this.#send(target, { type: 'ping', sequence, origin: null }, this.#suspicionsAbout(target));
    } else {
      probe.helpers ??= this.#pickIndirectProbeHelpers(target);
      // Gossip is sent only once, so the helper may not know the suspicion that it must pass on.
      for (const helper of probe.helpers)
        this.#send(
          helper,
          { type: 'ask', sequence, member: target },
          this.#suspicionsAbout(target),
        );
    }
    probe.nextStepIndex += 1;
    const { share } = PROBE_STEPS[probe.nextStepIndex] ?? { share: 1 };
    this.#scheduleProbe(startedUs + Math.round(share * intervalUs));
  }

  #concludeProbe({ target, isAnswered, hasHelperAcked }: Probe): void {
    if (isAnswered) {
      this.#adjustLocalHealth(-1);
      this.#peersWithFailedProbe.delete(target);
      if (!this.#hasReceivedMemberTable) this.#sendMemberTable(target, true);
      return;
    }
    if (!hasHelperAcked) this.#adjustLocalHealth(1);
    this.#probeTargetPicker.prioritize(target);
    if (this.#peersWithFailedProbe.has(target)) this.#markSuspect(target);
    else if (this.#rings.hosts.has(target)) this.#peersWithFailedProbe.add(target);
  }

  #markSuspect(member: string): void {
    if (this.#members.isDead(member) || !this.#rings.hosts.has(member)) return;
    this.#applyMemberUpdate(
      { ...this.#memberUpdateFor(member, 'suspect'), accuser: this.#self },
      null,
    );
  }

  #declareExpiredSuspectsDead(): void {
    if (this.suspectCount === 0) return;
    // A removed host receives no refutations, so it must not declare anyone dead.
    if (!this.#rings.hosts.has(this.#self)) return;
    if (
      this.#nowUs - this.#lastMessageReceivedAtUs >
      ISOLATED_AFTER_SILENT_INTERVALS * this.#probeIntervalUs
    )
      return;
    for (const [member, { sinceUs, accusers }] of [...this.#members.suspicions]) {
      if (!accusers.has(this.#self)) continue;
      const timeoutUs = suspicionTimeoutUs(
        this.#rings.hosts.size,
        accusers.size,
        this.#probeIntervalUs,
      );
      if (this.#nowUs - sinceUs < timeoutUs) continue;
      this.#applyMemberUpdate(this.#memberUpdateFor(member, 'dead'), null);
    }
  }

  #adjustLocalHealth(delta: number): void {
    this.#localHealthScore = Math.min(
      LOCAL_HEALTH_SCORE_MAX,
      Math.max(0, this.#localHealthScore + delta),
    );
  }

  // ---- receiving --------------------------------------------------------------------------------

  #onMessage(from: string, message: MembershipMessage): void {
    this.#lastMessageReceivedAtUs = this.#nowUs;
    const { incarnation, proof } = message;
    this.#applyMemberUpdate({ member: from, health: 'alive', incarnation, proof }, from);
    const isMemberTableMessage = message.type === 'table';
    for (const statement of message.statements) {
      this.#gossipQueue.dropKnownUpdate(from, statement);
      this.#applyMemberUpdate(
        isMemberTableMessage ? this.#downgradeToSuspect(statement) : statement,
        from,
      );
    }
    if (message.digest === this.digest) this.#peersWithSameDigest.add(from);
    else this.#peersWithSameDigest.delete(from);
    switch (message.type) {
      case 'ping':
        this.#compareDigest(from, message.digest);
        return this.#sendAck(from, message.sequence, message.origin);
      case 'ack':
        this.#compareDigest(from, message.digest);
        return this.#onAck(from, message);
      case 'ask': {
        const { member, sequence } = message;
        this.#send(from, { type: 'asked', sequence });
        return this.#send(
          member,
          { type: 'ping', sequence, origin: from },
          this.#suspicionsAbout(member),
        );
      }
      case 'asked':
        if (message.sequence === this.#currentProbe?.sequence)
          this.#currentProbe.hasHelperAcked = true;
        return;
      case 'table':
        this.#hasReceivedMemberTable = true;
        if (message.wantsAnswer) this.#sendMemberTable(from, false);
        return;
      case 'gossip':
        return;
    }
  }

  #sendAck(from: string, sequence: number, origin: string | null): void {
    this.#send(from, { type: 'ack', sequence, origin }, this.#suspicionsAbout(from));
  }

  #onAck(from: string, message: MembershipMessage & { type: 'ack' }): void {
    const { sequence, origin } = message;
    if (origin !== null && origin !== this.#self) {
      return this.#send(origin, { type: 'ack', sequence, origin }, [
        this.#memberUpdateFor(from, 'alive'),
      ]);
    }
    const probe = this.#currentProbe;
    if (probe === null || probe.sequence !== sequence || probe.isAnswered) return;
    probe.isAnswered = true;
    this.#scheduleProbe(Math.max(this.#nowUs, probe.startedUs + probe.intervalUs));
  }

  /**
   * Our record that `host` is suspect or dead, if any. It is attached to messages to `host`, so
   * that a live host can refute it.
   */
  #suspicionsAbout(host: string): readonly MemberUpdate[] {
    const { health, suspicion } = this.#members.get(host);
    if (health === 'alive') return [];
    const [accuser] = suspicion?.accusers ?? [];
    return [
      { ...this.#memberUpdateFor(host, health), ...(accuser === undefined ? {} : { accuser }) },
    ];
  }

  /**
   * Treats a peer's claim that a member is `dead` as only `suspect`, until the member has had time
   * to refute it. Used for a peer's full member table, since that peer may have been partitioned.
   */
  #downgradeToSuspect(statement: MemberUpdate): MemberUpdate {
    const { member, health } = statement;
    if (health !== 'dead' || member === this.#self) return statement;
    const { suspicion } = this.#members.get(member);
    const timeoutUs = suspicionTimeoutUs(
      this.#rings.hosts.size,
      1 + SUSPICION_CONFIRMATIONS,
      this.#probeIntervalUs,
    );
    const hadTimeToRefute = suspicion !== null && this.#nowUs - suspicion.sinceUs >= timeoutUs;
    return hadTimeToRefute ? statement : { ...statement, health: 'suspect' };
  }

  #applyMemberUpdate(statement: MemberUpdate, from: string | null): void {
    const { member, health, incarnation, accuser } = statement;
    if (member === this.#self) return this.#refute(statement);
    if (!this.#rings.hosts.has(member)) return;
    const known = this.#members.get(member);
    if (!this.#members.isNewer(statement)) {
      const isSame = known.health === 'suspect' && health === 'suspect';
      if (isSame && known.incarnation === incarnation) this.#confirmSuspicion(statement, from);
      return;
    }
    const isIncarnationRaised = incarnation > known.incarnation;
    if (isIncarnationRaised && !hasValidIncarnationProof(this.#hostSigner, statement)) return;
    const { proof } = isIncarnationRaised ? statement : known;
    const accusers = new Set(accuser === undefined ? [] : [accuser]);
    const suspicion = health === 'suspect' ? { sinceUs: this.#nowUs, accusers } : null;
    this.#members.set(member, { health, incarnation, proof, suspicion });
    this.#peersWithFailedProbe.delete(member);
    if (health === 'suspect') this.#probeTargetPicker.prioritize(member);
    this.#queueGossip(statement, from);
    if (health === known.health) return;
    this.#effects.push({ type: 'changed', member, health, incarnation });
    if (health === 'dead' || known.health === 'dead') this.#updateNeighbours();
  }

  #confirmSuspicion(statement: MemberUpdate, from: string | null): void {
    const { member, accuser } = statement;
    const accusers = this.#members.suspicions.get(member)?.accusers;
    if (accuser === undefined || accusers === undefined || accusers.has(accuser)) return;
    const needsMoreAccusers = accusers.size <= SUSPICION_CONFIRMATIONS;
    // Always record our own accusation, because only an accuser may declare the member dead.
    if (needsMoreAccusers || accuser === this.#self) accusers.add(accuser);
    if (needsMoreAccusers) this.#queueGossip(statement, from);
  }

  /**
   * Refutes a claim that this host is suspect or dead, or has a higher incarnation than it knows
   * of.
   */
  #refute(statement: MemberUpdate): void {
    const { health, incarnation } = statement;
    if (incarnation < this.#incarnation) return;
    if (health === 'alive' && incarnation === this.#incarnation) return;
    if (incarnation > this.#incarnation && !hasValidIncarnationProof(this.#hostSigner, statement))
      return;
    this.#setOwnIncarnation(incarnation + 1);
    if (health !== 'alive') this.#adjustLocalHealth(1);
    this.#gossipSelfAlive();
  }

  // ---- gossip -----------------------------------------------------------------------------------

  #gossipSelfAlive(): void {
    this.#queueGossip(this.#memberUpdateFor(this.#self, 'alive'), null);
  }

  #queueGossip(statement: MemberUpdate, receivedFrom: string | null): void {
    // Attach the member's signature from our own table, which we have verified, and not the one
    // that came with the statement.
    const { proof } = this.#members.get(statement.member);
    this.#gossipQueue.add({ ...statement, proof }, receivedFrom);
    if (this.#isGossipScheduled || this.#gossipQueue.isEmpty) return;
    this.#isGossipScheduled = true;
    const atUs = this.#nowUs + GOSSIP_INTERVAL_US;
    this.#effects.push({ type: 'setTimer', timer: 'gossip', atUs });
  }

  #sendGossip(): void {
    for (const [neighbour, statements] of this.#gossipQueue.take()) {
      this.#send(neighbour, { type: 'gossip' }, statements);
    }
    this.#isGossipScheduled = !this.#gossipQueue.isEmpty;
    const atUs = this.#nowUs + GOSSIP_INTERVAL_US;
    if (this.#isGossipScheduled) this.#effects.push({ type: 'setTimer', timer: 'gossip', atUs });
  }

  /** Anti-entropy: if the digests keep differing, an update was lost, so exchange full tables. */
  #compareDigest(peer: string, peerDigest: number): void {
    const localDigest = this.#members.digest;
    if (localDigest === peerDigest) return void this.#digestMismatches.delete(peer);
    const earlierMismatch = this.#digestMismatches.get(peer);
    if (earlierMismatch?.localDigest !== localDigest || earlierMismatch.peerDigest !== peerDigest) {
      if (this.#neighbours.includes(peer)) {
        this.#digestMismatches.set(peer, { localDigest, peerDigest, atUs: this.#nowUs });
      }
      return;
    }
    if (this.#nowUs - earlierMismatch.atUs < DIGEST_MISMATCH_GRACE_US) return;
    if (this.#nowUs - this.#lastTableRequestUs < TABLE_REQUEST_INTERVAL_US) return;
    this.#digestMismatches.delete(peer);
    this.#sendMemberTable(peer, true);
  }

  #sendMemberTable(to: string, wantsAnswer: boolean): void {
    if (wantsAnswer) this.#lastTableRequestUs = this.#nowUs;
    const statements = this.#members.statements();
    for (let at = 0; at === 0 || at < statements.length; at += TABLE_UPDATES_PER_MESSAGE) {
      const isLast = at + TABLE_UPDATES_PER_MESSAGE >= statements.length;
      const part = statements.slice(at, at + TABLE_UPDATES_PER_MESSAGE);
      this.#send(to, { type: 'table', wantsAnswer: wantsAnswer && isLast }, part);
    }
  }

  #send(
    to: string,
    body: MessageBody<MembershipMessage>,
    statements: readonly MemberUpdate[] = [],
  ): void {
    const proof = this.#peersWithSameDigest.has(to) ? null : this.#members.get(this.#self).proof;
    const header = { incarnation: this.#incarnation, proof, digest: this.digest, statements };
    // `Object.assign` is used because it is faster in V8 than spreading both objects.
    this.#effects.push({ type: 'send', to, message: Object.assign(header, body) });
  }
}
