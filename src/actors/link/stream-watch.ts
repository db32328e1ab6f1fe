/**
 * Watches a session's bulk streams: reports when they are missing or on a bad network, and measures
 * them while they are busy.
 */
import type { dwcp } from '#wire';
import type { BulkLink } from '../../ports/transport.ts';
import { nextAlignedTickUs } from '../../util/aligned-ticks.ts';
import type { LinkContext } from './messages.ts';
import type { LinkModeController } from './modes.ts';
import type { LinkReportQueue } from './report-queue.ts';
import type { NetworkOffers, StreamRouting } from './stream-routing.ts';
import type { LinkStreams } from './streams.ts';

/** Short, so that even a transfer of a few seconds can gain streams. */
const STREAM_TUNING_INTERVAL_US = 200_000;
/**
 * How long the link may have no data stream before a problem is reported. Streams normally connect
 * within a few round trips.
 */
const NO_STREAM_TIMEOUT_US = 2_000_000;

export interface StreamWatchDependencies {
  readonly bulk: BulkLink;
  readonly streams: LinkStreams;
  readonly routing: StreamRouting;
  readonly modeController: LinkModeController;
  readonly reportQueue: LinkReportQueue;
  readonly send: (envelope: dwcp.IEnvelope, context: LinkContext) => void;
  /** A stream has joined, or none has come in time. */
  readonly onWaitOver: (hasStream: boolean, context: LinkContext) => void;
}

/** Any call of `send` or `onWaitOver` may end the session, and so close this. */
export class StreamWatch {
  readonly #dependencies: StreamWatchDependencies;
  /** A stream was connected at the last check, or has joined since. */
  #hasStream = false;
  #isClosed = false;

  constructor(dependencies: StreamWatchDependencies) {
    this.#dependencies = dependencies;
  }

  close(context: LinkContext | null): void {
    this.#isClosed = true;
    context?.cancelTimer('poll');
    context?.cancelTimer('climb');
    this.#dependencies.routing.stopProbing();
  }

  route(offers: Partial<NetworkOffers>, context: LinkContext): void {
    const { routing, modeController } = this.#dependencies;
    const path = routing.update(offers, context);
    if (path === null) return;
    modeController.codecSelector.forgetRate();
    // The check also brings the link up, which need not wait for streams that cannot come.
    this.#awaitStream(path.type === 'none' && !path.mayPass ? 0 : NO_STREAM_TIMEOUT_US, context);
  }

  onStreamJoined(lane: number, stream: number, context: LinkContext): void {
    this.#dependencies.streams.onStreamJoined(lane, stream, context);
    this.#hasStream = true;
    context.cancelTimer('poll');
    this.#dependencies.onWaitOver(true, context);
    this.checkPackets(context);
  }

  tick(context: LinkContext): void {
    const { bulk, streams, routing, send } = this.#dependencies;
    if (this.#hasStream && bulk.counters().streams === 0)
      this.#awaitStream(NO_STREAM_TIMEOUT_US, context);
    if (streams.isIdle) this.#measure(context);
    // The setting, or this host's address in the migration network, may have changed.
    const own = this.#isClosed ? null : routing.changedOwnOffer(context.nowUs());
    if (own === null) return;
    this.route({ own }, context);
    send({ from: 'link', to: 'link', linkNetwork: own }, context);
  }

  /** The usual cause is a firewall that blocks the bulk port. */
  reportIfNoStream(context: LinkContext): void {
    const { bulk, streams, routing, reportQueue, onWaitOver } = this.#dependencies;
    this.#hasStream = streams.path?.type !== 'none' && bulk.counters().streams > 0;
    if (this.#hasStream) return;
    this.#awaitStream(NO_STREAM_TIMEOUT_US, context);
    onWaitOver(false, context);
    if (!this.#isClosed) reportQueue.reportStreamProblem(routing.whyNoStream(), context);
  }

  checkPackets(context: LinkContext): void {
    const { bulk, routing, reportQueue } = this.#dependencies;
    if (this.#isClosed || bulk.counters().streams === 0) routing.stopProbing();
    else reportQueue.reportStreamProblem(routing.checkPackets(context), context);
  }

  onTransferOpened(context: LinkContext): void {
    const { streams } = this.#dependencies;
    if (!streams.isIdle) return;
    streams.expectTraffic(context.nowUs());
    this.#measure(context);
  }

  tuneStreams(context: LinkContext): void {
    const { streams, send } = this.#dependencies;
    for (const linkLaneWish of streams.tuneStreamCount(context))
      send({ from: 'link', to: 'link', linkLaneWish }, context);
    if (streams.isIdle || this.#isClosed) return;
    const atUs = nextAlignedTickUs(context.nowUs(), STREAM_TUNING_INTERVAL_US);
    context.setTimer('climb', atUs, { type: 'tuneStreams' });
  }

  /** Each measurement repeats itself for as long as the streams are busy. */
  #measure(context: LinkContext): void {
    this.tuneStreams(context);
    this.#dependencies.modeController.receive('sample', context);
  }

  #awaitStream(waitUs: number, context: LinkContext): void {
    this.#hasStream = false;
    context.setTimer('poll', context.nowUs() + waitUs, { type: 'pollStreams' });
  }
}
