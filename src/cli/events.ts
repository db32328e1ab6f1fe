/** `dwcp events`: lists or follows the cluster's history. */
import { setTimeout as delay } from 'node:timers/promises';
import type { EventListing } from '../agent/admin/events.ts';
import type { AdminClient } from '../agent/admin-client.ts';
import { DwcpError } from '../util/errors.ts';
import { invalidValueError } from '../util/input/invalid.ts';
import { type ConnectionOptions, withAgent } from './agent-connection.ts';
import { EVENT_HEADER, eventRow } from './event-display.ts';
import { formatTable, printLine, printNote, printResult } from './output.ts';

export interface EventsOptions extends ConnectionOptions {
  readonly last: string;
  readonly follow?: true;
}

interface Query {
  readonly vm: string;
  readonly after?: number;
  /** 0 is no limit. */
  readonly limit?: number;
  readonly waitMs?: number;
}

const FOLLOW_WAIT_MS = 20_000;
const RECONNECT_DELAY_MS = 1_000;
/** A followed table cannot know its widest cells. These fit the usual ones. */
const FOLLOW_COLUMN_WIDTHS = [19, 12, 30, 20, 0];

export async function showEvents(vm: string | undefined, options: EventsOptions): Promise<void> {
  const query = { vm: vm ?? '', limit: parseCount(options.last) };
  if (options.follow) return follow(query, options);
  const listing = await withAgent(options, (client) => fetchEvents(client, query));
  const rows = listing.events.map(eventRow);
  const none = vm === undefined ? 'no events yet' : `no events of a VM "${vm}"`;
  const table = rows.length > 0 ? formatTable(EVENT_HEADER, rows) : none;
  printResult(options, listing, [table, ...caveatsOf(listing)].join('\n'));
}

/** Each request names the last id that was seen, so none is skipped or repeated. */
async function follow(
  { vm, limit }: Query & { limit: number },
  options: EventsOptions,
): Promise<never> {
  const first = await withAgent(options, (client) => fetchEvents(client, { vm, limit, waitMs: 1 }));
  for (const caveat of caveatsOf(first)) printNote(caveat);
  if (!options.json) printLine(followedLine(EVENT_HEADER));
  let after = printFollowed(first, options);
  let isConnected = true;
  for (;;) {
    try {
      await withAgent(options, async (client) => {
        for (;;) {
          const listing = await fetchEvents(client, { vm, after, waitMs: FOLLOW_WAIT_MS });
          after = printFollowed(listing, options);
          isConnected = true;
        }
      });
    } catch (error) {
      if (!(error instanceof DwcpError && error.isRetryable)) throw error;
      if (isConnected) printNote(`waiting for the agent: ${error.message}`);
      isConnected = false;
      await delay(RECONNECT_DELAY_MS);
    }
  }
}

function printFollowed({ events, lastId }: EventListing, options: EventsOptions): number {
  for (const event of events) printResult(options, event, followedLine(eventRow(event)));
  return lastId;
}

function followedLine(cells: readonly string[]): string {
  const padded = cells.map((cell, column) => cell.padEnd(FOLLOW_COLUMN_WIDTHS[column] ?? 0));
  return padded.join('  ').trimEnd();
}

async function fetchEvents(client: AdminClient, query: Query): Promise<EventListing> {
  return JSON.parse((await client.call('listEvents', { ...query, allKinds: true })).json);
}

function caveatsOf({ isKept, isCurrent }: EventListing): readonly string[] {
  if (!isCurrent) return ['this host has no quorum, so later events may be missing'];
  if (isKept) return [];
  return [
    'the cluster keeps no history until 0.4.0 or later has run on every host; see recent migrations with: dwcp moves',
  ];
}

function parseCount(text: string): number {
  if (text === 'all') return 0;
  if (/^[1-9]\d{0,8}$/.test(text)) return Number(text);
  throw invalidValueError('--last', text, 'a count above 0, or "all"');
}
