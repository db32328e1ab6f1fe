/** A match is one comparison: the same guests across the same link, by dwcp and by virsh in turns. */
import { freemem } from 'node:os';
import { withWarmMemory } from '../migration/warm-memory.ts';
import { sum } from '../statistics.ts';
import { type Order, runDwcp } from './dwcp-run.ts';
import type { Guest, SavedGuest } from './guests/saved-guest.ts';
import type { Link } from './links.ts';
import { type RoundEvent, runInTurns, type Side, type SideRuns } from './rounds.ts';
import type { Site } from './site.ts';
import type { Stage } from './stage.ts';
import { DEFAULT, type Tuning } from './tunings.ts';
import { runVirsh } from './virsh-run.ts';

/** The ways of running virsh, in the order in which results show them. */
export const PEERS = ['default', 'best tuning', 'TLS', 'post-copy'] as const;
export type Peer = (typeof PEERS)[number];

/** dwcp's figure over the peer's must not exceed `ratioMax`. */
export interface Limit {
  readonly figure: 'time' | 'bytes' | 'downtime' | 'work lost' | 'busiest single thread';
  readonly peer: Peer;
  readonly ratioMax: number;
}

export interface Match {
  readonly work: string;
  readonly guests: readonly Guest[];
  readonly link: Link;
  /** Default: migrate. */
  readonly order?: Order;
  /** The fastest of each list counts, and the likely winner comes first. */
  readonly tunings: { readonly 'best tuning': readonly Tuning[] } & {
    readonly [Other in 'TLS' | 'post-copy']?: readonly Tuning[];
  };
  /** QEMU's default may never finish. So it runs once, and is cut off, as post-copy always is. */
  readonly cutsOffDefault?: true;
  /** The first is the case's main target. */
  readonly limits: readonly [Limit, ...Limit[]];
  readonly forbidsThrottle?: true;
}

export interface MatchOptions {
  readonly rounds: number;
  /** `best` leaves the default and the first of the tunings. */
  readonly peers: 'on' | 'best' | 'off';
  readonly onNote: (text: string) => void;
  readonly onEvent: (event: RoundEvent) => void;
}

const AGENTS_BYTES = 2 ** 30;
const HUGE_PAGES = '/run/huge-pages';

/** Resolves with dwcp's runs under the key `dwcp`, and each peer's under its own. */
export async function playMatch(
  site: Site,
  match: Match,
  { rounds, peers, onNote, onEvent }: MatchOptions,
): Promise<SideRuns[]> {
  const stage = await setStage(site, match, onNote);
  const ours = { name: 'dwcp', migrate: () => runDwcp(stage, match.order ?? 'migrate') };
  const sides = [{ key: 'dwcp', candidates: [ours] }, ...peerSides(stage, match, peers)];
  await site.third.sh(`
    mountpoint -q ${HUGE_PAGES} ||
      mount --mkdir -t tmpfs -o huge=always,size=100%,mode=700 tmpfs ${HUGE_PAGES}`);
  return await withWarmMemory(site.third.file(`${HUGE_PAGES}/pool`), warmBytes(stage), () =>
    runInTurns(sides, rounds, onEvent),
  );
}

export async function setStage(
  site: Site,
  { guests: wanted, link }: Pick<Match, 'guests' | 'link'>,
  onNote: (text: string) => void,
): Promise<Stage> {
  // A client may fill its guest over the network.
  site.setRate({ ...link, bitsPerSec: 0 });
  const guests: SavedGuest[] = [];
  for (const guest of wanted) guests.push(await guest(site, onNote));
  site.setRate(link);
  return { site, link, guests };
}

function peerSides(stage: Stage, match: Match, wanted: MatchOptions['peers']): Side[] {
  if (wanted === 'off') return [];
  const first = { 'best tuning': match.tunings['best tuning'].slice(0, 1) };
  const tunings: Partial<Record<Peer, readonly Tuning[]>> = {
    default: [DEFAULT],
    ...(wanted === 'best' ? first : match.tunings),
  };
  return PEERS.flatMap((key) => {
    const candidates = tunings[key]?.map((tuning) => ({
      name: tuning.name,
      migrate: (withinMs: number) => runVirsh(stage, tuning, withinMs),
    }));
    const isCutOff = key === 'post-copy' || (key === 'default' && match.cutsOffDefault);
    return candidates ? [{ key, candidates, cutOffBy: isCutOff ? 'best tuning' : undefined }] : [];
  });
}

/** Enough for both ends and the agents. dwcp's checks for free memory must pass without it. */
function warmBytes({ guests }: Stage): number {
  const bytes = sum(guests.map(({ memoryBytes }) => memoryBytes));
  return Math.max(0, Math.min(2 * bytes + AGENTS_BYTES, freemem() - 3 * bytes));
}
