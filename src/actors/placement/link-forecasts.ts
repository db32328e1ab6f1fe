/**
 * Measures each link's throughput while it is saturated, and forecasts its bandwidth. Periods in
 * which the link was idle, rate-limited or slowed by the peer are ignored, because they do not show
 * its capacity.
 */

import type { PeerForecast } from '../../ports/placement.ts';
import {
  LinkForecaster,
  RATE_SAMPLE_DURATION_SECONDS,
} from '../../protocols/forecast/link-forecast.ts';
import { PathMeter } from '../../protocols/link/path-meter.ts';
import type { LinkSampleStore } from '../../system/link-samples.ts';
import { schedulePoll } from '../host/poll.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { NodeView } from '../view/view.ts';

const LINK_SAMPLE_INTERVAL_US = 1_000_000;

interface WatchedLink {
  readonly meter: PathMeter;
  readonly forecaster: LinkForecaster;
  /**
   * One throughput value for each second in which the link was saturated. Every
   * `RATE_SAMPLE_DURATION_SECONDS` values are averaged into one sample for the forecaster.
   */
  saturatedRateSamples: readonly number[];
  samples: number;
}

export class LinkForecasts {
  readonly #view: NodeView;
  readonly #samples: LinkSampleStore;
  readonly #links = new Map<string, WatchedLink>();

  constructor(view: NodeView, samples: LinkSampleStore) {
    this.#view = view;
    this.#samples = samples;
  }

  sample(nowUs: number): void {
    for (const [peer, bulk] of this.#view.links) {
      const link = this.#getOrCreateWatchedLink(peer);
      const limitBytesPerSec = this.#view.bandwidthLimitByPeer.get(peer) ?? 0;
      const facts = bulk.pathFacts();
      const linkSample = link.meter.sample({ nowUs, facts, pingRttUs: null, limitBytesPerSec });
      // `upperBound`, the upper bound of the link's bandwidth, is known only while the link is saturated.
      // Skip any other second.
      const rate = linkSample?.bytesPerSec.upperBound ?? null;
      if (rate === null) continue;
      link.saturatedRateSamples = [...link.saturatedRateSamples, rate];
      if (link.saturatedRateSamples.length < RATE_SAMPLE_DURATION_SECONDS) continue;
      const mean =
        link.saturatedRateSamples.reduce((sum, each) => sum + each, 0) /
        RATE_SAMPLE_DURATION_SECONDS;
      link.saturatedRateSamples = [];
      link.samples += 1;
      link.forecaster.add(mean);
      this.#samples.add(peer, link.samples * RATE_SAMPLE_DURATION_SECONDS, mean);
    }
  }

  list(): readonly PeerForecast[] {
    return [...this.#view.links.keys()].map((peer) => {
      const { forecaster, samples } = this.#getOrCreateWatchedLink(peer);
      return { peer, samples, forecast: forecaster.forecast() };
    });
  }

  #getOrCreateWatchedLink(peer: string): WatchedLink {
    const existingLink = this.#links.get(peer);
    if (existingLink !== undefined) return existingLink;
    const forecaster = new LinkForecaster();
    const previousSamples = this.#samples.read(peer);
    for (const rate of previousSamples) forecaster.add(rate);
    const link = {
      meter: new PathMeter(),
      forecaster,
      saturatedRateSamples: [],
      samples: previousSamples.length,
    };
    this.#links.set(peer, link);
    return link;
  }
}

type SampleMessage = { readonly type: 'poll' };

export function forecastActor(
  forecasts: LinkForecasts,
): SpawnOptions<LinkForecasts, SampleMessage> {
  const scheduleSample = (context: ActorContext<SampleMessage>): void =>
    schedulePoll(context, LINK_SAMPLE_INTERVAL_US);
  return {
    name: 'forecast',
    mailboxLimit: 1,
    initialState: (context) => {
      scheduleSample(context);
      return forecasts;
    },
    behavior: (state, _poll, context) => {
      state.sample(context.nowUs());
      scheduleSample(context);
      return state;
    },
  };
}
