/** `dwcp bench headline`: the README's figures. dwcp and virsh take turns on stock hosts. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import { LINK_MODES } from '../../src/ports/link-mode.ts';
import { byteAmount, integerInRange, keyword } from '../../src/util/input/schemas.ts';
import { validateInput } from '../../src/util/input/validate.ts';
import { parseBytes } from '../../src/util/units.ts';
import type { Bench, BenchDocument, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument } from '../harness.ts';
import { resolveSettings } from '../settings.ts';
import { CASES, type CaseName, type Workload } from './cases.ts';
import { type Link, SWITCH } from './links.ts';
import { LISTINGS, type ListingName, measureListing } from './listings.ts';
import { type Match, type MatchOptions, playMatch } from './match.ts';
import { matchResult, worstOf } from './results.ts';
import { describeEvent } from './run-text.ts';
import { type Site, siteKeyOf, withSite } from './site.ts';

/** A match or a listing. */
interface Part {
  readonly name: CaseName | ListingName;
  readonly link: Link;
  measure(site: Site): Promise<BenchResult>;
}

type Settings = Readonly<Record<keyof typeof WHOLE, string>>;

const MIB = 2 ** 20;
const NAMES = [...Object.keys(CASES), ...Object.keys(LISTINGS)] as Part['name'][];
const WHOLE = {
  cases: NAMES.join(','),
  runs: '3',
  peers: 'on',
  size: '2GiB',
  writes: '50MiB/s',
  'real-size': '512MiB',
  'lan-size': '4GiB',
  'server-size': '1GiB',
  megabits: '0',
  channels: '2,4,8',
  mode: 'auto',
  save: '',
};
const QUICK: Settings = {
  ...WHOLE,
  // Building a Debian guest takes minutes.
  cases: 'small,drain,vm-list,private-ram',
  runs: '1',
  peers: 'best',
  size: '256MiB',
  writes: '12MiB/s',
  'real-size': '160MiB',
  'lan-size': '384MiB',
  'server-size': '384MiB',
  channels: '2',
};

export const headlineBench: Bench = {
  name: 'headline',
  describe: "the README's figures: dwcp against virsh migrate on stock hosts, as root",
  takesSettings: true,
  run: runHeadline,
};

async function runHeadline(options: BenchRunOptions): Promise<BenchDocument> {
  const set = resolveSettings(options.quick ? QUICK : WHOLE, options.settings);
  const mode = validateInput(keyword([...LINK_MODES, 'auto']), 'mode', set.mode);
  const names = listOf(set, 'cases', keyword(NAMES));
  const parts = names.flatMap((name) => partsOf(name, set, options.onProgress));
  const results = new Map<Part, BenchResult>();
  let node = process.version;
  const partsNamed = (name: Part['name']): Part[] => parts.filter((part) => part.name === name);
  const documentOf = (cases: readonly Part['name'][]): BenchDocument => {
    const measured = cases.map((name) =>
      partsNamed(name).flatMap((part) => results.get(part) ?? []),
    );
    const document = benchDocument('headline', measured.map(worstOf));
    return { ...document, machine: { ...document.machine, node } };
  };
  const saveIfComplete = (name: Part['name']): void => {
    if (set.save === '' || !partsNamed(name).every((part) => results.has(part))) return;
    writeFileSync(join(set.save, `${name}.json`), JSON.stringify(documentOf([name])));
  };
  if (set.save !== '') mkdirSync(set.save, { recursive: true });
  for (const first of parts) {
    if (results.has(first)) continue;
    const onThisSite = parts.filter(({ link }) => siteKeyOf(link) === siteKeyOf(first.link));
    options.onProgress(
      `starting three hosts for ${first.name}, which takes minutes the first time`,
    );
    await withSite({ link: first.link, mode }, async (site) => {
      node = site.versions.node;
      for (const part of onThisSite) {
        results.set(part, await part.measure(site));
        saveIfComplete(part.name);
      }
    });
  }
  return documentOf(names);
}

function partsOf(name: Part['name'], set: Settings, onProgress: (line: string) => void): Part[] {
  const rounds = validateInput(integerInRange({ min: 1, max: 100 }), 'runs', set.runs);
  if (isListing(name)) {
    const measure = (site: Site) => measureListing(site, name, rounds, onProgress);
    return [{ name, link: SWITCH, measure }];
  }
  const options: MatchOptions = {
    rounds,
    peers: validateInput(keyword(['on', 'best', 'off']), 'peers', set.peers),
    onNote: onProgress,
    onEvent: (event) => {
      for (const line of describeEvent(name, rounds, event)) onProgress(line);
    },
  };
  const matches: readonly Match[] = CASES[name](workloadOf(set));
  return matches.map((usual) => {
    const match = withSettings(usual, set);
    const measure = async (site: Site) =>
      matchResult(name, match, await playMatch(site, match, options), site.versions.qemu);
    return { name, link: match.link, measure };
  });
}

function isListing(name: Part['name']): name is ListingName {
  return name in LISTINGS;
}

function withSettings(match: Match, set: Settings): Match {
  const megabits = validateInput(
    integerInRange({ min: 0, max: 100_000 }),
    'megabits',
    set.megabits,
  );
  const isReplaced = megabits > 0 && match.link.network === 'switch';
  return {
    ...match,
    work: set.mode === 'auto' ? match.work : `${match.work}, mode ${set.mode}`,
    link: isReplaced ? { ...match.link, bitsPerSec: megabits * 1e6 } : match.link,
  };
}

function workloadOf(set: Settings): Workload {
  const size = (key: keyof Settings, minMib: number, maxMib: number): number => {
    const range = { min: minMib * MIB, max: maxMib * MIB, multipleOf: 2 * MIB };
    const allowed = `${minMib}MiB to ${maxMib / 1024}GiB, in whole 2 MiB`;
    return validateInput(byteAmount(allowed, range), key, set[key]);
  };
  return {
    memoryBytes: size('size', 160, 2 ** 20),
    dirtyBytesPerSec: parseBytes(set.writes),
    keyValueBytes: size('real-size', 160, 2 ** 20),
    // A larger server has too few files to fill half of its memory.
    lanBytes: size('lan-size', 384, 4096),
    serverBytes: size('server-size', 384, 1536),
    channels: listOf(set, 'channels', integerInRange({ min: 1, max: 64 })),
  };
}

function listOf<T>(set: Settings, key: keyof Settings, form: z.ZodType<T>): readonly T[] {
  return [...new Set(validateInput(z.array(form), key, set[key].split(',')))];
}
