/**
 * `.ci/seeds find [--max-seeds N] [ID...]`: finds a seed that catches each planted mistake, and writes it into
 * `.ci/gate-seeds` at once, so that an interrupted search loses nothing.
 */
import { availableParallelism } from 'node:os';
import { parseArgs } from 'node:util';
import { type Bug, findBug } from '../../../sim/museum/bug.ts';
import { type BugReport, runMuseum } from '../../../sim/museum/museum.ts';
import { parseCount } from '../../../src/cli/sim/seeds.ts';
import { currentGitCommit } from '../../../src/system/commit.ts';
import { lineOf, mistakesWithScenario, readCatchingSeeds, writeCatchingSeeds } from './list.ts';

const { values, positionals } = parseArgs({
  options: { 'max-seeds': { type: 'string' } },
  allowPositionals: true,
});
const mistakes = mistakesWithScenario();
const named = positionals.map((id) => findBug(mistakes, id));
const commit = currentGitCommit().slice(0, 8);

/**
 * A mistake's own seed often survives a change. A seed that catches another mistake comes next,
 * because it adds no time to the gate.
 */
function likelySeeds({ id, scenario }: Bug): readonly number[] {
  const listed = readCatchingSeeds().filter((each) => each.scenario === scenario);
  return [...listed.filter(({ bug }) => bug === id), ...listed].map(({ seed }) => seed);
}

function record({ id, scenario, finds: [find], tried, cleanFails, cpuMs }: BugReport): void {
  const others = readCatchingSeeds().filter(
    ({ bug }) => bug !== id && mistakes.some((each) => each.id === bug),
  );
  const entries =
    find && scenario ? [{ scenario, seed: find.seed, bug: id, checker: find.checker, commit }] : [];
  writeCatchingSeeds([...others, ...entries]);
  const result = entries.map(lineOf).join('').trimEnd() || `MISSED ${id}`;
  console.log(`${result} (${tried} seeds, ${Math.round(cpuMs / 1000)} s of processor time)`);
  if (cleanFails.length > 0) {
    console.log(`  clean code fails too: seeds ${cleanFails.join(', ')} of ${scenario}`);
    process.exitCode = 1;
  }
}

const { ok } = await runMuseum({
  bugs: (named.length > 0 ? named : mistakes).map((bug) => ({ ...bug, test: null })),
  likelySeeds,
  ranges: [0],
  seedsMax: parseCount(values['max-seeds'], 2_000, '--max-seeds'),
  workers: availableParallelism(),
  commit,
  budgetMs: null,
  shrinkMs: null,
  onSeed: () => {},
  onFind: null,
  onBug: record,
});
if (!ok) process.exitCode = 1;
