#!/usr/bin/env node
// Writes the tables of the README and of bench/results from the saved figures. With --check the
// script only reports whether they are up to date. Files of `bench NAME --json` or of `bench report
// --json` as arguments first replace what they have: whole benchmarks, or cases of the headline.
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { circumstances, resultsPage, row } from './bench-page.mjs';

const checkout = dirname(dirname(fileURLToPath(import.meta.url)));
const SAVED = join(checkout, 'bench/results/headline.json');
const SAVED_OTHERS = join(checkout, 'bench/results/others.json');
const BEGIN = /<!-- bench-table: from .* -->\n/;
const END = '<!-- bench-table: end -->';
const MIB = 2 ** 20;
/** The label of the row that all ratios refer to. */
const OURS = 'dwcp';
/** QEMU without tuning. */
const DEFAULT_PEER = /^QEMU, one stream(, unfinished)?$/;
/** One case compares with this instead of a tuning. */
const ENCRYPTING_PEER = 'QEMU, one stream with TLS';
const POSTCOPY_PEER = /post-copy/;
const UNFINISHED = /, unfinished$/;
/** The README's cases, from the slowest link to the fastest, so that it also shows where dwcp loses. */
const README_CASES = {
  'busy-database': 'a busy database',
  'whole-vm': 'a Debian server, with its disk copied',
  server: 'a Debian server, whose page cache dwcp finds on the shared disk',
  'server-no-disk': 'the same, if dwcp finds none of it there',
  'real-guest': 'a key-value server',
  'private-ram': 'mostly random memory',
};

function spread(samples, unit) {
  const sorted = samples.map((sample) => sample / unit).sort((a, b) => a - b);
  const half = sorted.length / 2;
  const median = (sorted[Math.ceil(half) - 1] + sorted[Math.floor(half)]) / 2;
  if (sorted.length === 1) return figure(median);
  return `${figure(median)} (${figure(sorted[0])} to ${figure(sorted.at(-1))})`;
}

function figure(value) {
  return value >= 100 ? value.toFixed(0) : value.toFixed(1);
}

function readmeTable({ commit, machine, results }) {
  const rows = Object.entries(README_CASES).map(([name, vm]) => {
    const result = results.find((each) => each.case.startsWith(`${name}: `));
    if (result === undefined) throw new Error(`${SAVED} lacks the README's case ${name}`);
    return readmeRow(vm, result);
  });
  return [
    "| VM | link | dwcp | QEMU's default | QEMU's best tuning |",
    '|---|---|--:|--:|--:|',
    ...rows,
    '',
    `Medians of ${results[0].ours.samples.length} runs. ${circumstances(machine, commit)}`,
  ].join('\n');
}

function readmeRow(vm, { case: title, ours, peers }) {
  const { byDefault, tuned } = peersByKind(peers);
  const sides = [{ ...ours, name: OURS }, byDefault, tuned];
  const finished = sides.filter((side) => !UNFINISHED.test(side.name));
  const fastestMs = Math.min(...finished.map(({ median }) => median));
  const cell = ({ name, median }) => {
    const time = `${figure(median / 1000)} s`;
    if (UNFINISHED.test(name)) return `not done after ${time}`;
    if (name === ENCRYPTING_PEER) return `not tuned; the default with TLS takes ${time}`;
    return median === fastestMs ? `**${time}**` : time;
  };
  const [link] = /\d+ [MG]bit\/s|loopback/.exec(title);
  return row([vm, link, ...sides.map(cell)]);
}

function peersByKind(peers) {
  const byDefault = peers.find((peer) => DEFAULT_PEER.test(peer.name));
  const postcopy = peers.find((peer) => POSTCOPY_PEER.test(peer.name));
  const tuned = peers.find((peer) => peer !== byDefault && peer !== postcopy);
  return { byDefault, postcopy, tuned };
}

/** One row for each case, with every target that it missed. */
function summaryTable(results) {
  return [
    "| case | work | dwcp, s | QEMU's default, s | post-copy, s | best tuning, s | ratio (target) | downtime ms, dwcp / peer | work lost s, dwcp / peer | missed |",
    '|---|---|--:|--:|--:|---|---|--:|--:|---|',
    ...results.map(summaryRow),
  ];
}

function summaryRow({ case: title, ours, peers, targets, details }) {
  const [name, work] = title.split(/: (.*)/);
  const seconds = (side) =>
    side ? `${UNFINISHED.test(side.name) ? 'over ' : ''}${(side.median / 1000).toFixed(2)}` : '';
  const [first] = peers;
  const { byDefault, postcopy, tuned } = peersByKind(peers);
  const missed = new Set(targets.filter(({ met }) => !met).map(({ what }) => kindOf(what)));
  const tuning = first?.name === ENCRYPTING_PEER ? 'the default with TLS' : 'the best tuning';
  const against = first === byDefault ? 'the default' : tuning;
  const pair = (what, format) => {
    const detail = details.find((each) => each.case === `${name}: ${what}`);
    const sides = detail ? [detail.ours, ...detail.peers.slice(0, 1)] : [];
    return sides.map(({ median }) => format(median)).join(' / ');
  };
  return row([
    `\`${name}\`${ours.samples.length === 1 ? ', once' : ''}`,
    work,
    ...[ours, byDefault, postcopy].map(seconds),
    tuned ? `${seconds(tuned)} (${tuned.name.replace(/^QEMU,? /, '')})` : '',
    first ? `${first.ratio.median.toFixed(2)} of ${against} (${targets[0].target})` : '',
    pair('downtime', (ms) => ms.toFixed(0)),
    pair('work lost', (ms) => (ms / 1000).toFixed(1)),
    [...missed].join(', '),
  ]);
}

function kindOf(target) {
  if (target.startsWith('MiB')) return "the agent's memory";
  return /^(time|downtime|work lost)/.exec(target)?.[0] ?? target;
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
    `Medians of ${results[0].ours.samples.length} runs in turns. ${circumstances(machine, commit)}`,
    "A ratio is the median of each round's ratio.",
    '',
    ...summaryTable(results),
    '',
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
    row(['', OURS, ...total.peers.map(({ name }) => name)]),
    `|---|${'--:|'.repeat(1 + total.peers.length)}`,
    line('time until the VM runs', total),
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
      results.map((result) => [result.case.split(':')[0], { commit, cpu: machine.cpu, result }]),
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
update('bench/results/headline.md', headlineDetails(read(SAVED)));
update('bench/results/README.md', resultsPage(read(SAVED_OTHERS)));
update('README.md', readmeTable(read(SAVED)));
