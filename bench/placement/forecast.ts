/**
 * Measures forecasts of a link's mean rate over the next 30 s, on recorded traces (`DWCP_DATA`, or
 * `--set traces=FOLDER`). The baselines are the last value, an EWMA and AR(1). Every forecast uses
 * only earlier samples.
 */
import { join } from 'node:path';
import { HORIZON_SAMPLES, LinkForecaster } from '../../src/protocols/forecast/link-forecast.ts';
import { Ar1Predictor, EwmaPredictor } from '../../src/protocols/forecast/predictors.ts';
import { sum } from '../../src/protocols/placement/schedule/fair-shares.ts';
import { seededRandomStream } from '../../src/util/seeded-stream.ts';
import type { Bench, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, sideResult } from '../harness.ts';
import { resolveSettings } from '../settings.ts';
import { atLeast, atMost, median, pairwise, summarize } from '../statistics.ts';
import { readTraces, type TraceSets } from './link-traces.ts';

export const forecastBench: Bench = {
  name: 'forecast',
  describe: 'forecasts of what a link will carry, on measured traces, beside plain baselines',
  takesSettings: true,
  run: (options) => Promise.resolve(run(options)),
};

const BASELINES = ['last value', 'EWMA 0.3', 'AR(1), 60 samples'];
/** Two minutes of samples. With fewer, a link's forecast error cannot be estimated. */
const WARM_UP = 24;

function run({ quick, settings, onProgress }: BenchRunOptions) {
  const data = process.env['DWCP_DATA'];
  const { traces } = resolveSettings(
    { traces: data === undefined ? '' : join(data, 'traces') },
    settings,
  );
  if (traces === '') onProgress('no DWCP_DATA and no --set traces=FOLDER: made-up links');
  const sets = traces === '' ? syntheticTraces(quick ? 2 : 10) : readTraces(traces);
  return benchDocument(
    'forecast',
    [...sets].flatMap(([set, links]) => resultsOf(set, links)),
  );
}

interface LinkFigures {
  /**
   * The sums of absolute errors, dwcp's first and then each baseline's. `values` is the sum of the
   * true values.
   */
  readonly errors: readonly number[];
  readonly values: number;
  readonly inside80: readonly boolean[];
  readonly inside90: readonly boolean[];
  readonly widths: readonly number[];
  readonly forecasts: number;
  readonly unknown: number;
  readonly microseconds: number;
}

function resultsOf(set: string, links: readonly (readonly number[])[]): readonly BenchResult[] {
  const figures = links.filter((link) => link.length > WARM_UP + HORIZON_SAMPLES).map(judge);
  if (figures.length === 0) return [];
  const values = sum(figures.map((each) => each.values));
  const errors = (at: number): readonly number[] => [
    percent(sum(figures.map((each) => each.errors[at] ?? 0)), values),
  ];
  const peers = BASELINES.map((name, at) => pairwise(name, errors(0), errors(at + 1)));
  const best = Math.min(...peers.map((peer) => peer.median));
  const ours = summarize(errors(0));
  const what = 'error, beside the best of the baselines';
  return [
    {
      case: `${set}: error of the mean of 30 s`,
      unit: '%',
      higherIsBetter: false,
      ours,
      peers,
      targets: [atMost(what, 1, ours.median / best)],
      floor: null,
    },
    coverage(
      `${set}: actual within the 80 % interval`,
      figures.flatMap((each) => each.inside80),
      75,
    ),
    coverage(
      `${set}: actual within the 90 % interval`,
      figures.flatMap((each) => each.inside90),
      87,
    ),
    sideResult(`${set}: width of the 90 % interval`, 'times the forecast, up', false, [
      median(figures.flatMap((each) => each.widths)),
    ]),
    sideResult(`${set}: forecasts with a 90 % interval, after two minutes`, '%', true, [
      percent(
        sum(figures.map(({ forecasts, unknown }) => forecasts - unknown)),
        sum(figures.map(({ forecasts }) => forecasts)),
      ),
    ]),
    {
      ...sideResult(`${set}: one forecast`, 'us', false, [
        median(figures.map((each) => each.microseconds)),
      ]),
      targets: [atMost('a forecast, us', 50, median(figures.map((each) => each.microseconds)))],
    },
  ];
}

function judge(link: readonly number[]): LinkFigures {
  const ours = new LinkForecaster();
  const [ewma, ar1] = [new EwmaPredictor(), new Ar1Predictor()];
  const errors = [0, ...BASELINES.map(() => 0)];
  const [inside80, inside90]: boolean[][] = [[], []];
  const widths: number[] = [];
  const times: number[] = [];
  let [values, forecasts, unknown] = [0, 0, 0];
  for (const [at, value] of link.entries()) {
    const next = link.slice(at + 1, at + 1 + HORIZON_SAMPLES);
    if (next.length < HORIZON_SAMPLES) break;
    const begun = process.hrtime.bigint();
    ours.add(value);
    const forecast = ours.forecast();
    times.push(Number(process.hrtime.bigint() - begun) / 1000);
    ewma.add(value);
    ar1.add(value);
    if (at < WARM_UP || forecast === null) continue;
    const actual = sum(next) / HORIZON_SAMPLES;
    const predictions = [
      forecast.bytesPerSec,
      value,
      ewma.predictMean() ?? value,
      ar1.predictMean(HORIZON_SAMPLES) ?? value,
    ];
    for (const [index, each] of predictions.entries()) {
      errors[index] = (errors[index] ?? 0) + Math.abs(each - actual);
    }
    values += actual;
    forecasts += 1;
    const { within80, within90 } = forecast;
    if (within80 !== null) inside80?.push(actual >= within80.low && actual <= within80.high);
    if (within90 === null) unknown += 1;
    else {
      inside90?.push(actual >= within90.low && actual <= within90.high);
      widths.push(within90.high / forecast.bytesPerSec);
    }
  }
  const known = { inside80: inside80 ?? [], inside90: inside90 ?? [], widths };
  return { errors, values, ...known, forecasts, unknown, microseconds: median(times) };
}

function coverage(name: string, inside: readonly boolean[], percentMin: number): BenchResult {
  const share = percent(inside.filter((each) => each).length, inside.length);
  const targets = [atLeast('within, %', percentMin, share)];
  return { ...sideResult(name, '%', true, [share]), targets };
}

function percent(part: number, whole: number): number {
  return whole === 0 ? 0 : (part / whole) * 100;
}

/** Synthetic mean-reverting traces, so that the benchmark also runs without recorded ones. */
function syntheticTraces(count: number): TraceSets {
  const chance = seededRandomStream(18);
  const links = Array.from({ length: count }, () => {
    let offset = 0;
    return Array.from({ length: 200 }, () => {
      offset = 0.8 * offset + (chance.below(1000) / 1000 - 0.5);
      return 1e7 * Math.exp(offset / 2);
    });
  });
  return new Map([['made-up', links]]);
}
