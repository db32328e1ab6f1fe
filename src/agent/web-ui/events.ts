/** The cluster's history for the web UI, in the words of `dwcp events`. */
import { actorsByNode } from '../../actors/assembly/node-actors.ts';
import type { DwcpNode } from '../../api/node.ts';
import { eventColumns } from '../../protocols/events/wording.ts';

/** A tab fetches them again after each new event. All that are kept of one VM fit. */
const EVENTS_SHOWN_MAX = 500;

/** The latest events, newest first. The query may name a `vm` and a `kind`. */
export function eventsDocument(node: DwcpNode, query: URLSearchParams): object {
  const history = actorsByNode.get(node)?.events;
  const kind = query.get('kind');
  const ofSubject = history?.list({ vm: query.get('vm') ?? undefined }) ?? [];
  const matching = ofSubject.filter((event) => kind === null || event.kind === kind);
  const shown = matching.slice(-EVENTS_SHOWN_MAX).reverse();
  return {
    events: shown.map((event) => ({ ...event, words: eventColumns(event) })),
    olderCount: matching.length - shown.length,
    isKept: history?.isKept ?? false,
  };
}
