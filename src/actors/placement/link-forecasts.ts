/**
 * Measures each link's throughput while it is saturated, and forecasts its bandwidth. Periods in
 * which the link was idle, rate-limited or slowed by the peer are ignored, because they do not show
 * its capacity.
 */

import type { PeerForecast } from '../../ports/placement.ts';
import { LinkForecaster, SAMPLE_SECONDS } from '../../protocols/forecast/link-forecast.ts';
import { PathMeter } from '../../protocols/link/mode-path.ts';
import type { LinkSamples } from '../../system/link-samples.ts';
import { nextBeatUs } from '../../util/beat.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { NodeView } from '../view/view.ts';

const POLL_INTERVAL_US = 1_000_000;

interface WatchedLink {
  readonly meter: PathMeter;
  readonly forecaster: LinkForecaster;
  /**
   * One throughput value for each second in which the link was saturated. Every `SAMPLE_SECONDS`
   * values are averaged into one sample for the forecaster.
   */
  seconds: readonly number[];
  samples: number;
}

export class LinkForecasts {
  readonly #view: NodeView;
  readonly #samples: LinkSamples;
  readonly #links = new Map<string, WatchedLink>();

  constructor(view: NodeView, samples: LinkSamples) {
    this.#view = view;
    this.#samples = samples;
  }

  sample(nowUs: number): void {
    for (const [peer, bulk] of this.#view.links) {
      const link = this.#watched(peer);
      const limitBytesPerSec = this.#view.bandwidth.get(peer) ?? 0;
      const facts = bulk.pathFacts();
      const linkSample = link.meter.sample({ nowUs, facts, pingUs: null, limitBytesPerSec });
      // `most`, the upper bound of the link's bandwidth, is known only while the link is saturated.
      // Skip any other second.
      const rate = linkSample?.bytesPerSec.most ?? null;
      if (rate === null) continue;
      link.seconds = [...link.seconds, rate];
      if (link.seconds.length < SAMPLE_SECONDS) continue;
      const mean = link.seconds.reduce((sum, each) => sum + each, 0) / SAMPLE_SECONDS;
      link.seconds = [];
      link.samples += 1;
      link.forecaster.add(mean);
      this.#samples.add(peer, link.samples * SAMPLE_SECONDS, mean);
    }
  }

  list(): readonly PeerForecast[] {
    return [...this.#view.links.keys()].map((peer) => {
      const { forecaster, samples } = this.#watched(peer);
      return { peer, samples, forecast: forecaster.forecast() };
    });
  }

  #watched(peer: string): WatchedLink {
    const existingLink = this.#links.get(peer);
    if (existingLink !== undefined) return existingLink;
    const forecaster = new LinkForecaster();
    const previousSamples = this.#samples.read(peer);
    for (const rate of previousSamples) forecaster.add(rate);
    const link = {
      meter: new PathMeter(),
      forecaster,
      seconds: [],
      samples: previousSamples.length,
    };
    this.#links.set(peer, link);
    return link;
  }
}

type SampleMessage = { readonly type: 'look' };

export function forecastActor(
  forecasts: LinkForecasts,
): SpawnOptions<LinkForecasts, SampleMessage> {
  const later = (context: ActorContext<SampleMessage>): void =>
    context.setTimer('look', nextBeatUs(context.nowUs(), POLL_INTERVAL_US), { type: 'look' });
  return {
    name: 'forecast',
    mailboxLimit: 1,
    initialState: (context) => {
      later(context);
      return forecasts;
    },
    behavior: (state, _poll, context) => {
      state.sample(context.nowUs());
      later(context);
      return state;
    },
  };
}
