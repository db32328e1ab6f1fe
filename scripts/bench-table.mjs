#!/usr/bin/env node
// Writes the tables of the README and of bench/results from the saved figures. With --check the
// script only reports whether they are up to date. Files of `bench NAME --json` or of `bench report
// --json` as arguments first replace what they have: whole benchmarks, or cases of the headline.
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { circumstances, resultsPage, row } from './bench-page.mjs';
import { projectionSection } from './bench-projection.mjs';

const checkout = dirname(dirname(fileURLToPath(import.meta.url)));
const SAVED = join(checkout, 'bench/results/headline.json');
const SAVED_OTHERS = join(checkout, 'bench/results/others.json');
const BEGIN = /<!-- bench-table: from .* -->\n/;
const END = '<!-- bench-table: end -->';
const MIB = 2 ** 20;
/** The label of the row that all ratios refer to. */
const OURS = 'dwcp';
const UNFINISHED = /, unfinished$/;
/** The README's cases, from the slowest link to the fastest, so that it also shows where dwcp loses. */
const README_CASES = {
  'busy-database': 'a busy database',
  'whole-vm': 'a Debian server, with its disk copied',
  wan: 'a server with its disk',
  'server-no-disk': 'a Debian server, none of whose memory dwcp finds on the shared disk',
  lan: 'a server of 4 GiB, whose page cache dwcp finds on the shared disk',
  evacuation: 'four servers from one template',
  'busy-cache-gigabit': 'a busy Redis',
  small: 'a small Linux',
  drain: 'six tiny domains',
  'private-ram': 'mostly random memory',
};

function spread(samples, unit) {
  const sorted = samples.map((sample) => sample / unit).sort((a, b) => a - b);
  const half = sorted.length / 2;
  const median = (sorted[Math.ceil(half) - 1] + sorted[Math.floor(half)]) / 2;
  if (sorted.length === 1) return precise(median);
  return `${precise(median)} (${precise(sorted[0])} to ${precise(sorted.at(-1))})`;
}

function figure(value) {
  return value >= 100 ? value.toFixed(0) : value.toFixed(1);
}

function readmeTable({ commit, machine, results }) {
  const rows = Object.entries(README_CASES).flatMap(([name, vm]) =>
    results.filter((result) => nameOf(result) === name).map((result) => readmeRow(vm, result)),
  );
  return [
    '| VM | link | dwcp | `virsh migrate` | its best tuning |',
    '|---|---|--:|--:|--:|',
    ...rows,
    '',
    `The command's wall time, from one run or as a median of three. QEMU ${qemuVersions(results)}, ${circumstances(machine, commit)}`,
  ].join('\n');
}

/** The first peer is QEMU's default, and the second its best tuning. */
function readmeRow(vm, { case: title, ours, peers }) {
  const sides = [{ ...ours, name: OURS }, ...peers.slice(0, 2)];
  const finished = sides.filter((side) => !UNFINISHED.test(side.name));
  const fastestMs = Math.min(...finished.map(({ median }) => median));
  const cell = ({ name, median }) => {
    const time = `${figure(median / 1000)} s`;
    if (UNFINISHED.test(name)) return `not done after ${time}`;
    return median === fastestMs ? `**${time}**` : time;
  };
  const [, link] = /; ([^(]*[^( ])/.exec(title);
  return row([vm, link, ...sides.map(cell)]);
}

function nameOf(result) {
  return result.case.split(':')[0];
}

function qemuVersions(results) {
  const versions = results.flatMap(({ peers }) => /QEMU ([\d.]+)/.exec(peers[0]?.name)?.[1] ?? []);
  return [...new Set(versions)].join(' and ');
}

/** `virsh migrate, multifd, 2 channels (QEMU 10.0.3)` becomes `multifd, 2 channels`. */
function tuningOf({ name }) {
  return name.replace(/^virsh migrate, | \(.*\)/g, '');
}

/** One row for each case, with every target that it missed. */
function summaryTable(results) {
  return [
    '| case | work | dwcp, s | default, s | best tuning, s | over the default | over the best tuning | downtime, ms | MiB | processor, s | missed |',
    '|---|---|--:|--:|---|--:|--:|--:|--:|--:|---|',
    ...results.map(summaryRow),
  ];
}

function summaryRow({ case: title, ours, peers, targets, details }) {
  const [name, work] = title.split(/: (.*)/);
  const [byDefault, tuned] = peers;
  const bound = (side, word) => (UNFINISHED.test(side.name) ? `${word} ` : '');
  const seconds = (side) =>
    side ? `${bound(side, 'over')}${(side.median / 1000).toFixed(2)}` : '';
  const ratio = (side) => (side ? `${bound(side, 'under')}${side.ratio.median.toFixed(2)}` : '');
  const ofEachSide = (what, unit) => {
    const detail = details.find((each) => each.case === `${name}: ${what}`);
    if (detail === undefined) return '';
    const theirs = peers
      .slice(0, 2)
      .map((peer) => detail.peers.find((of) => of.name === peer.name));
    return [detail.ours, ...theirs].map((of) => (of ? figure(of.median / unit) : '-')).join(' / ');
  };
  const missed = new Set(targets.filter(({ met }) => !met).map(({ what }) => what));
  return row([
    `\`${name}\`${ours.samples.length === 1 ? ', once' : ''}`,
    work,
    ...[ours, byDefault].map(seconds),
    tuned ? `${seconds(tuned)} (${tuningOf(tuned)})` : '',
    ...[byDefault, tuned].map(ratio),
    ofEachSide('downtime', 1),
    ofEachSide('bytes', MIB),
    ofEachSide('processor time', 1000),
    [...missed].join(', '),
  ]);
}

function headlineDetails({ commit, machine, results }) {
  // A detail with details of its own is the better half of a case.
  const halves = (result) => [result, ...result.details.filter((each) => each.details)];
  const sections = results.flatMap((result) => [
    ...halves(result).flatMap((half) => [`### ${half.case}`, '', ...figureTable(half), '']),
    ...targetTable(result.targets),
  ]);
  return [
    '## Summary',
    '',
    `Medians of runs in turns. QEMU ${qemuVersions(results)}, ${circumstances(machine, commit)}`,
    "A ratio is the median of each round's ratio. Three figures are those of dwcp, the default and the best tuning.",
    '',
    ...summaryTable(results),
    '',
    ...projectionSection(results),
    '## Figures',
    '',
    'Median (least to most).',
    '',
    ...sections,
  ].join('\n');
}

function targetTable(targets) {
  if (targets.length === 0) return [];
  return [
    '| target | measured | limit | |',
    '|---|--:|--:|---|',
    ...targets.map(({ what, measured, target, met }) =>
      row([what, precise(measured), precise(target), met ? 'met' : '**missed**']),
    ),
    '',
  ];
}

function figureTable(total) {
  const line = (label, { unit, ours, peers }) => {
    const [shown, size] = unit === 'bytes' ? ['MiB', MIB] : [unit, 1];
    const sides = [ours, ...total.peers.map(({ name }) => peers.find((of) => of.name === name))];
    return row([`${label}, ${shown}`, ...sides.map((of) => (of ? spread(of.samples, size) : ''))]);
  };
  return [
    row(['', OURS, ...total.peers.map(tuningOf)]),
    `|---|${'--:|'.repeat(1 + total.peers.length)}`,
    line('wall time', total),
    ...total.details
      .filter((each) => !each.details)
      .map((each) => line(each.case.replace(/^.*?: /, ''), each)),
  ];
}

function precise(value) {
  return Math.abs(value) < 10 ? value.toFixed(2) : figure(value);
}

function update(page, tables) {
  const path = join(checkout, page);
  const before = readFileSync(path, 'utf8');
  const [begin, end] = [BEGIN.exec(before), before.indexOf(END)];
  if (begin === null || end < begin.index) throw new Error(`${page} has no place for the table`);
  const after = `${before.slice(0, begin.index)}${begin[0]}${tables}\n${before.slice(end)}`;
  if (after === before) return;
  if (!process.argv.includes('--check')) return writeFileSync(path, after);
  console.error(`${page} is out of date; run: node scripts/bench-table.mjs`);
  process.exitCode = 1;
}

function read(path) {
  return JSON.parse(readFileSync(path, 'utf8'));
}

function save(path, value) {
  writeFileSync(path, JSON.stringify(value, null, 2));
  execFileSync(join(checkout, 'node_modules/.bin/biome'), ['format', '--write', path]);
}

/** One document for each benchmark in the file. */
function documentsIn(path) {
  const document = read(path);
  const { name, commit, machine, quick, sections } = document;
  if (name !== 'report') return [document];
  if (quick) throw new Error(`${path} was measured with --quick, which says nothing about speed`);
  return sections.map(({ bench, results, error }) => {
    if (error !== null) throw new Error(`${bench} failed in ${path}: ${error}`);
    return { name: bench, commit, machine, results };
  });
}

function mergeHeadline(documents) {
  const cases = new Map(
    documents.flatMap(({ commit, machine, results }) =>
      results.map((result) => [nameOf(result), { commit, cpu: machine.cpu, result }]),
    ),
  );
  const kept = [...cases.values()];
  // The tables name one machine for all cases.
  const cpus = new Set(kept.map(({ cpu }) => cpu));
  if (cpus.size > 1)
    throw new Error(`the cases ran on ${[...cpus].join(' and ')}: measure all of them on one`);
  const commit = [...new Set(kept.flatMap((each) => each.commit.split(', ')))].join(', ');
  save(SAVED, { ...documents.at(-1), commit, results: kept.map(({ result }) => result) });
}

function mergeOthers(documents) {
  const all = [...read(SAVED_OTHERS), ...documents];
  save(SAVED_OTHERS, [...new Map(all.map((document) => [document.name, document])).values()]);
}

const given = process.argv.slice(2).flatMap((arg) => (arg === '--check' ? [] : documentsIn(arg)));
const headlines = given.filter(({ name }) => name === 'headline');
if (headlines.length > 0) mergeHeadline(headlines);
// The figures of `size` are explained in size.md, which is written by hand.
const others = given.filter(({ name }) => name !== 'headline' && name !== 'size');
if (others.length > 0) mergeOthers(others);
update('bench/results/README.md', resultsPage(read(SAVED_OTHERS)));
if (existsSync(SAVED)) {
  update('bench/results/headline.md', headlineDetails(read(SAVED)));
  update('README.md', readmeTable(read(SAVED)));
}
