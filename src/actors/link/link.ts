/**
 * Manages all connections between this host and one peer. The host with the lower id dials the
 * control channel and every bulk stream, and the other accepts, so dials never cross.
 *
 *   waiting -> greeting (channel open, exchanging hellos) -> joining (no bulk stream yet) -> up
 *
 * If no bulk stream joins in time, the link comes up without one and reports that as its problem:
 * consensus and liveness need only the control channel.
 *
 * A failure in any state closes the session and returns to waiting, but keeps the bulk link.
 * Transfers stall while there are no streams, and continue in the next session if the peer's
 * process is the same. Only a transfer's owner may cancel it earlier.
 */

import type { dwcp } from '#wire';
import type { ControlChannel, ControlEvent } from '../../ports/transport.ts';
import {
  type LinkAgreement,
  type LinkHandshake,
  refusalEffects,
} from '../../protocols/link/handshake.ts';
import { type NetworkPath, parseNetworkOffer } from '../../protocols/link/network-path.ts';
import { hmacSha256 } from '../../system/hmac.ts';
import { firstAlignedTickUs } from '../../util/aligned-ticks.ts';
import { type DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { isDiallable } from '../../util/input/address.ts';
import type { ActorRef, Terminated } from '../host/system.ts';
import { refuseIfNameTaken } from './address-announcer.ts';
import { CONTENT_CACHE_FEATURE } from './content.ts';
import { LinkDialler } from './dialler.ts';
import {
  codecChangeRefusedError,
  largePacketsError,
  linkLostError,
  peerNotReadingError,
  protocolViolationError,
  silenceError,
} from './errors.ts';
import { LinkHandshakeFactory, type LinkOptions } from './handshake-factory.ts';
import type { LinkContext, LinkMessage, StreamJoin } from './messages.ts';
import { LinkModeController } from './modes.ts';
import type { PeerOptions } from './options.ts';
import { LinkReportQueue } from './report-queue.ts';
import { ReusableBulkLink } from './reusable-bulk-link.ts';
import { LinkSession } from './session.ts';
import { type SessionEnd, StreamRouting } from './stream-routing.ts';
import { StreamWatch } from './stream-watch.ts';
import { LinkStreams } from './streams.ts';

/**
 * An idle link has no other timer than its tick, because wake-ups are most of an idle agent's work.
 * The dialling host pings on each tick, which shows both hosts that the other is alive.
 */
const TICK_US = 2_000_000;
/** While the pings suggest another mode, which takes ten samples to choose. */
const FAST_TICK_US = 1_000_000;
/**
 * The most received messages that may wait for delivery to the node actor. If more arrive, the
 * connection is closed.
 */
const UNDELIVERED_MESSAGES_MAX = 1024;

export class Link {
  readonly #options: LinkOptions;
  readonly #peer: string;
  #peerOptions: PeerOptions;
  readonly #isDialler: boolean;
  readonly #dialler: LinkDialler;
  readonly #reportQueue: LinkReportQueue;
  readonly #modeController: LinkModeController;
  readonly #handshakeFactory: LinkHandshakeFactory;
  readonly #bulk: ReusableBulkLink;
  #session: LinkSession | null = null;
  #lastSessionNumber = 0;
  /** Of the last session that was up. */
  #lastSessionEnd: SessionEnd | null = null;
  /** The code of the last refusal that was logged since the link was up. */
  #loggedRefusalCode: string | null = null;

  constructor(options: LinkOptions, self: LinkContext['self']) {
    const { links, peer } = options;
    this.#options = options;
    this.#peer = peer.id;
    this.#peerOptions = peer;
    this.#isDialler = links.nodeId < peer.id;
    this.#dialler = new LinkDialler(options);
    this.#reportQueue = new LinkReportQueue(links.report, peer.id);
    this.#modeController = new LinkModeController({
      links,
      peer: peer.id,
      isDialler: this.#isDialler,
      send: (envelope, context) => {
        if (this.#session !== null) this.#send(this.#session, envelope, context);
      },
      report: (status, context) => {
        this.#reportQueue.tell({ type: 'linkMode', peer: peer.id, status }, context);
      },
      onBroken: (error, context) => this.#fail(error, context),
    });
    this.#handshakeFactory = new LinkHandshakeFactory(options);
    this.#bulk = new ReusableBulkLink(links, peer.id, this.#modeController, () => {
      // This runs for every send, so a busy link is spared the message.
      if (this.#session?.established?.streams.isIdle) self.tell({ type: 'sending' });
    });
  }

  start(context: LinkContext): void {
    if (this.#isDialler) this.#dial(context);
    // Not at once, because this link may have been made for a connection that is in its mailbox.
    else if (this.#makesCalls) context.setTimer('dial', context.nowUs(), { type: 'dial' });
  }

  get #makesCalls(): boolean {
    return this.#options.links.onAddressAnnounced !== undefined;
  }

  close(): void {
    this.#dialler.closeLastCall();
    this.#session?.close(null);
    this.#session = null;
    this.#bulk.close();
  }

  receive(message: LinkMessage, context: LinkContext): void {
    const established = this.#session?.established;
    switch (message.type) {
      case 'probe':
        if (this.#session?.isUp !== true) return;
        this.#session.nextFrameCallbacks.push(message.onPeerResponse);
        if (!this.#session.ping(context.nowUs()))
          this.#fail(peerNotReadingError(this.#peer), context);
        return;
      case 'setMaxBandwidth':
        this.#modeController.setLimit(message);
        return this.#bulk.setMaxBandwidth(message.bytesPerSec);
      case 'press': {
        const outcome = this.#speedUpMigration(message.what, message.migrationId, context);
        return context.effect(() => message.done(outcome));
      }
      case 'release':
        return this.#modeController.codecSelector.endForcedEncoding(message.migrationId);
      case 'setMode':
        return this.#modeController.setPolicy(message.policy, context);
      case 'willSend':
        return this.#modeController.codecSelector.probeBeforeTransfer(message.bytes, context);
      case 'sending':
        return established?.watch.onTransferOpened(context);
      case 'pollProbe':
        return this.#modeController.codecSelector.pollBandwidthProbe(context);
      case 'mode':
        return this.#modeController.receive(message.what, context);
      case 'dial':
        return this.#dial(context);
      case 'dialled':
        return this.#onDialled(message.attempt, message.outcome, context);
      case 'moved':
        this.#peerOptions = message.peer;
        this.#dialler.abandon();
        this.#dialler.resetBackoff();
        return this.#dial(context);
      case 'accepted':
        return this.#accept(message.channel, context);
      case 'control':
        if (message.session === this.#session?.number) this.#onControl(message.event, context);
        return;
      case 'join':
        return this.#onStreamJoin(message, context);
      case 'joined':
        if (message.session !== this.#session?.number) return;
        return established?.watch.onStreamJoined(message.lane, message.stream, context);
      case 'checkPackets':
        if (this.#session?.isUp) established?.watch.checkPackets(context);
        return;
      case 'streamTrouble':
        if (message.session === this.#session?.number && established)
          established.routing.streamError = message.error;
        return;
      case 'pollStreams':
        return established?.watch.reportIfNoStream(context);
      case 'streamGone':
        if (message.session === this.#session?.number) this.#onStreamGone(message.gone, context);
        return;
      case 'tick':
        return this.#tick(context);
      case 'tuneStreams':
        return established?.watch.tuneStreams(context);
      case 'flush':
        return this.#reportQueue.flush(context);
    }
  }

  #speedUpMigration(
    what: 'compress' | 'streams',
    migrationId: string,
    context: LinkContext,
  ): Outcome<void> {
    const establishedSession = this.#session?.established ?? null;
    if (establishedSession === null)
      return failed(linkLostError(this.#peer, 'it is not connected'));
    const { streams } = establishedSession;
    if (what === 'streams') {
      const { request, problem } = streams.addStream(context);
      if (request !== null && this.#session !== null) {
        this.#send(this.#session, { from: 'link', to: 'link', linkLaneWish: request }, context);
      }
      return problem === null ? succeeded(undefined) : failed(codecChangeRefusedError(problem));
    }
    if (this.#modeController.codecSelector.forceEncoding(migrationId)) return succeeded(undefined);
    return failed(codecChangeRefusedError('the link already uses adaptive compression'));
  }

  // ---- opening a session ------------------------------------------------------------------------

  #dial(context: LinkContext): void {
    if (this.#session !== null) return;
    // Delay the dial while earlier messages from this link still wait for the node actor, because a
    // new connection would only add to that backlog.
    if (this.#reportQueue.waiting > 0) this.#dialler.scheduleDial(context);
    else this.#dialler.dial(this.#peerOptions, context);
  }

  #onDialled(attempt: number, outcome: Outcome<ControlChannel>, context: LinkContext): void {
    if (!this.#dialler.onDialResult(attempt)) {
      if (outcome.ok) outcome.value.close();
    } else if (!this.#isDialler) {
      const error = this.#dialler.call(outcome, context);
      if (error !== null) this.#reportQueue.reportStillDown(error, context);
    } else if (outcome.ok) {
      this.#open(outcome.value, context);
    } else {
      this.#fail(outcome.error, context);
    }
  }

  #accept(channel: ControlChannel, context: LinkContext): void {
    if (this.#isDialler || this.#reportQueue.waiting > 0) {
      channel.close();
      return;
    }
    // If the peer dials again, the old channel must be dead.
    if (this.#session !== null)
      this.#fail(linkLostError(this.#peer, 'it opened a new connection'), context);
    this.#open(channel, context);
  }

  #open(channel: ControlChannel, context: LinkContext): void {
    this.#lastSessionNumber += 1;
    this.#dialler.abandon();
    const firstOffer = this.#options.migrationNetwork.offer(context.nowUs());
    const handshake = this.#handshakeFactory.newHandshake(this.#peerOptions, firstOffer);
    const session = new LinkSession(
      this.#lastSessionNumber,
      { channel, handshake, firstOffer },
      context.nowUs(),
    );
    this.#session = session;
    const { number } = session;
    const tell = context.listener<ControlEvent>((event) => {
      return { type: 'control', session: number, event };
    });
    channel.subscribe((event) => {
      // Close the channel rather than drop a frame from the middle of an ordered stream.
      if (tell(event) === 'full') channel.close();
    });
    this.#scheduleTick(session, context);
    this.#performHandshakeEffects(session, handshake.step({ type: 'start' }), context);
  }

  #performHandshakeEffects(
    session: LinkSession,
    effects: ReturnType<LinkHandshake['step']>,
    context: LinkContext,
  ): void {
    for (const effect of effects) {
      if (this.#session !== session) return;
      if (effect.type === 'send') this.#send(session, effect.envelope, context);
      else if (effect.type === 'refused') this.#onRefused(effect.error, context);
      else this.#establish(session, effect.agreement, context);
    }
  }

  /** Either side has refused the other. A reason is logged once, however often the peer dials. */
  #onRefused(error: DwcpError, context: LinkContext): void {
    const { code, message, hint } = error;
    if (code !== this.#loggedRefusalCode)
      this.#options.links.log?.({ peer: this.#peer, code, hint }, `a link was refused: ${message}`);
    this.#loggedRefusalCode = code;
    this.#fail(error, context);
  }

  /** Ends an established session with a peer that has turned out not to belong to this cluster. */
  #endSessionIfRefused(session: LinkSession, context: LinkContext): boolean {
    const error = this.#handshakeFactory.checkPeerRefusal();
    if (error !== null) this.#performHandshakeEffects(session, refusalEffects(error), context);
    return error !== null;
  }

  #establish(session: LinkSession, agreement: LinkAgreement, context: LinkContext): void {
    const [{ links }, peer] = [this.#options, this.#peerOptions];
    const { control } = agreement.peerAddresses;
    if (isDiallable(control))
      context.effect(() => links.onAddressAnnounced?.(peer.id, control, true));
    const bulk = this.#bulk.openOrReuseForSession(session.channel, agreement);
    if (agreement.features.includes(CONTENT_CACHE_FEATURE)) bulk.shareContent();
    const key = { hmac: hmacSha256, secret: session.channel.secret };
    const { number } = session;
    const shared = { links, peer, session: number, settings: this.#modeController.settings };
    const streams = new LinkStreams(
      { ...shared, key, bulk, agreement, isDialler: this.#isDialler },
      context.nowUs(),
    );
    const routing = new StreamRouting(
      this.#options,
      bulk,
      streams,
      agreement.peerRestarted ? null : this.#lastSessionEnd,
    );
    const watch = new StreamWatch({
      bulk,
      streams,
      routing,
      modeController: this.#modeController,
      reportQueue: this.#reportQueue,
      send: (envelope, context) => this.#send(session, envelope, context),
      onWaitOver: (hasStream, context) => {
        if (hasStream || !links.needsBulkStream) this.#markLinkUp(session, context);
      },
    });
    session.established = { agreement, bulk, streams, routing, watch };
    watch.route({ own: session.firstOffer, peer: agreement.peerNetwork }, context);
    const takeRttSampleUs = (): number | null => session.takeRttSampleUs();
    this.#modeController.begin(
      { control: session.channel, bulk, streams, takeRttSampleUs },
      context,
    );
  }

  #onStreamJoin(join: StreamJoin, context: LinkContext): void {
    const establishedSession = this.#session?.established ?? null;
    if (establishedSession === null) join.inbox.stream.close();
    else establishedSession.streams.accept(join, context);
  }

  #onStreamGone(termination: Terminated, context: LinkContext): void {
    this.#session?.established?.streams.onStreamGone(termination.path);
    if (termination.reason === 'crashed')
      this.#fail(linkLostError(this.#peer, `${termination.path} crashed`), context);
  }

  #markLinkUp(session: LinkSession, context: LinkContext): void {
    if (session.isUp || session.established === null) return;
    const { agreement, bulk, streams } = session.established;
    session.isUp = true;
    this.#loggedRefusalCode = null;
    this.#dialler.resetBackoff();
    this.#reportQueue.forgetProblems();
    this.#handshakeFactory.recordPeerIncarnation(agreement);
    const { peerRestarted } = agreement;
    const linkUpFields = { peer: this.#peer, bulk, link: context.self, peerRestarted };
    const networkPath = (): NetworkPath | null => streams.path;
    const send = (envelope: dwcp.IEnvelope): void => this.#sendForActor(envelope, context.self);
    this.#reportQueue.tell({ type: 'linkUp', ...linkUpFields, networkPath, send }, context);
    const earlyEnvelopes = session.earlyEnvelopes;
    session.earlyEnvelopes = [];
    for (const envelope of earlyEnvelopes) this.#reportEnvelope(session, envelope, context);
  }

  // ---- handling messages on the control channel -------------------------------------------------

  #onControl(event: ControlEvent, context: LinkContext): void {
    const session = this.#session;
    if (session === null) return;
    if (event.type === 'closed') {
      return this.#fail(
        event.error ?? linkLostError(this.#peer, 'it closed the connection'),
        context,
      );
    }
    session.lastContactUs = context.nowUs();
    for (const onPeerResponse of session.nextFrameCallbacks.splice(0))
      context.effect(onPeerResponse);
    const envelope = session.decode(event.frame);
    if (envelope !== null) return this.#onEnvelope(session, envelope, context);
    const message = `${this.#peer} sent a malformed message`;
    this.#fail(protocolViolationError(message), context);
  }

  #onEnvelope(session: LinkSession, envelope: dwcp.Envelope, context: LinkContext): void {
    const { linkHello, linkRefused, linkPing, linkPong, linkLaneWish: laneRequest } = envelope;
    if (linkHello) {
      const effects = session.handshake.step({ type: 'hello', hello: linkHello });
      this.#performHandshakeEffects(session, effects, context);
    } else if (linkRefused) {
      const effects = session.handshake.step({ type: 'refused', refusal: linkRefused });
      this.#performHandshakeEffects(session, effects, context);
    } else if (linkPing) {
      this.#send(session, { from: 'link', to: 'link', linkPong: linkPing }, context);
    } else if (linkPong) {
      session.onPong(context.nowUs());
    } else if (envelope.linkNetwork) {
      session.established?.watch.route({ peer: parseNetworkOffer(envelope.linkNetwork) }, context);
    } else if (laneRequest) {
      session.established?.streams.applyLaneRequest(laneRequest, context);
    } else if (
      session.established !== null &&
      this.#modeController.receiveEnvelope(envelope, context)
    ) {
      return;
    } else if (session.established === null) {
      if (refuseIfNameTaken(envelope.linkCall, session.channel, this.#options.links)) return;
      const message = `${this.#peer} sent a message before the handshake`;
      this.#fail(protocolViolationError(message), context);
    } else {
      this.#reportEnvelope(session, envelope, context);
    }
  }

  #reportEnvelope(session: LinkSession, envelope: dwcp.Envelope, context: LinkContext): void {
    if (this.#endSessionIfRefused(session, context)) return;
    const backlogCount = session.isUp ? this.#reportQueue.waiting : session.earlyEnvelopes.length;
    if (backlogCount >= UNDELIVERED_MESSAGES_MAX) {
      this.#fail(
        linkLostError(this.#peer, 'this host is too busy to process its messages'),
        context,
      );
    } else if (!session.isUp) {
      session.earlyEnvelopes.push(envelope);
    } else {
      this.#reportQueue.tell({ type: 'envelope', peer: this.#peer, envelope }, context);
    }
  }

  #send(session: LinkSession, envelope: dwcp.IEnvelope, context: LinkContext): void {
    if (this.#session === session && !session.send(envelope))
      this.#fail(peerNotReadingError(this.#peer), context);
  }

  /** Runs in the sender's turn, which saves each message a turn of this actor. */
  #sendForActor(envelope: dwcp.IEnvelope, self: ActorRef<LinkMessage>): void {
    const session = this.#session;
    if (session?.isUp !== true || session.hasLostEnvelope) return;
    if (this.#handshakeFactory.checkPeerRefusal() === null && session.send(envelope)) return;
    session.hasLostEnvelope = true;
    // The tick ends the session, and says why. If the mailbox is full, the next one does.
    self.tell({ type: 'tick' });
  }

  // ---- periodic work ----------------------------------------------------------------------------

  #tick(context: LinkContext): void {
    const session = this.#session;
    if (session === null) return;
    if (session.established !== null && this.#endSessionIfRefused(session, context)) return;
    if (session.hasLostEnvelope) return this.#fail(peerNotReadingError(this.#peer), context);
    const { silenceTimeoutMs } = this.#modeController.settings;
    if (context.nowUs() - session.lastContactUs >= silenceTimeoutMs * 1000)
      return this.#fail(silenceError(this.#peer, silenceTimeoutMs / 1e3), context);
    if (this.#isDialler && session.established !== null && !session.ping(context.nowUs()))
      return this.#fail(peerNotReadingError(this.#peer), context);
    session.established?.watch.tick(context);
    this.#scheduleTick(session, context);
  }

  #scheduleTick(session: LinkSession, context: LinkContext): void {
    if (this.#session !== session) return;
    const { isModeInDoubt, settings } = this.#modeController;
    const periodUs = this.#isDialler && isModeInDoubt ? FAST_TICK_US : TICK_US;
    const silentAtUs = session.lastContactUs + settings.silenceTimeoutMs * 1000;
    const atUs = Math.min(firstAlignedTickUs(context.nowUs(), periodUs), silentAtUs);
    context.setTimer('tick', atUs, { type: 'tick' });
  }

  // ---- ending a session -------------------------------------------------------------------------

  /** Closes the session and returns to waiting. */
  #fail(error: DwcpError, context: LinkContext): void {
    const session = this.#session;
    this.#session = null;
    this.#modeController.end(context);
    session?.close(context);
    const droppedLargePackets = session?.established?.routing.dropsLargePackets === true;
    if (session?.isUp) this.#lastSessionEnd = { droppedLargePackets };
    const isExplained = droppedLargePackets && error.code === 'ERR_DWCP_PEER_UNREACHABLE';
    const reason = isExplained ? largePacketsError(this.#peer) : error;
    this.#reportQueue.reportLinkDown(reason, session?.isUp === true, context);
    if (this.#isDialler || this.#makesCalls) this.#dialler.scheduleDial(context);
  }
}
