/**
 * Builds the timeline of a replayed run, and a single HTML file that holds the timeline and the
 * viewer.
 */
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';
import { type Replay, runReplay } from '../replay.ts';
import type { Scenario } from '../world/scenario.ts';
import type { Violation } from '../world/violation.ts';
import { type Change, Recorder, type Row } from './recorder.ts';

/**
 * Relative to dist/sim/viewer. The compiler does not copy the static files, so they are read from
 * the sources.
 */
const STATIC = new URL('../../../sim/viewer/static/', import.meta.url);

export interface Timeline {
  readonly scenario: string;
  readonly seed: number;
  /** The command that reproduces the run. */
  readonly command: string;
  /** False if replaying the file on this commit produces different events than were recorded. */
  readonly sameTrace: boolean;
  readonly violation: Omit<Violation, 'details'> | null;
  readonly events: number;
  /** Events at the beginning that have no row. */
  readonly skippedEvents: number;
  readonly lanes: readonly string[];
  readonly initial: readonly Change[];
  readonly rows: readonly Row[];
}

/** Keeps the last `eventsMax` events, since a run ends at its violation. A first run counts the events. */
export function recordTimeline<I, O>(
  scenario: Scenario<I, O>,
  replay: Replay,
  { command, eventsMax }: { readonly command: string; readonly eventsMax: number },
): Timeline {
  const skippedEvents = Math.max(0, runReplay(scenario, replay).result.events - eventsMax);
  const recorder = new Recorder(scenario.stateOf, skippedEvents);
  const { result, sameTrace } = runReplay(scenario, replay, { witness: recorder });
  const { seed, events, violation: found } = result;
  const violation = found && { checker: found.checker, message: found.message, atUs: found.atUs };
  const { lanes, initial, rows } = recorder;
  const run = { scenario: scenario.name, seed, command, sameTrace, violation };
  return { ...run, events, skippedEvents, lanes, initial, rows };
}

/** The timeline is embedded as base64, so no text of a run is ever parsed as markup. */
export function timelineHtml(timeline: Timeline): string {
  const read = (name: string): string => readFileSync(new URL(name, STATIC), 'utf8');
  // A standalone file cannot import modules, so they are concatenated into one script.
  const modules = ['lanes.js', 'detail.js', 'viewer.js'].map(read);
  const script = modules.join('\n').replace(/^import .*\n/gm, '');
  const digest = createHash('sha256').update(script).digest('base64');
  const policy = `default-src 'none'; style-src 'unsafe-inline'; script-src 'sha256-${digest}'`;
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="content-security-policy" content="${policy}">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>dwcp replay</title>
<style>${read('viewer.css')}</style>
${read('body.html')}
<script id="timeline" type="text/plain">${gzipSync(JSON.stringify(timeline)).toString('base64')}</script>
<script type="module">${script}</script>
</html>
`;
}
