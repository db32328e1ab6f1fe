import assert from 'node:assert/strict';
import { test } from 'node:test';
import { machineFacts, sideResult } from '../../bench/harness.ts';
import { compare } from '../../bench/report/comparison.ts';
import { parseOutput, parseReport, type Report } from '../../bench/report/document.ts';
import { reportHtml } from '../../bench/report/html.ts';
import { runReport } from '../../bench/report/run.ts';
import { atLeast, pairwise } from '../../bench/statistics.ts';
import { reportText } from '../../src/cli/bench/report-text.ts';

function reportOf(samples: readonly number[], higherIsBetter = true): Report {
  const peers = [pairwise('iperf3', samples, samples)];
  const result = {
    ...sideResult('<b>one link', 'bytes/s', higherIsBetter, samples, peers),
    targets: [atLeast('ratio', 2, 1)],
    floor: { name: 'memcpy', value: 5e9 },
  };
  const section = {
    bench: 'transport',
    wallMs: 1,
    results: [result],
    error: null,
  };
  return {
    name: 'report',
    commit: 'abc',
    machine: machineFacts(),
    quick: false,
    sections: [section],
  };
}

test('a result counts as worse only if the change exceeds the tolerance and the spread of both runs', () => {
  const verdict = (samples: number[], higherIsBetter = true) =>
    compare(reportOf([98, 100, 102]), reportOf(samples, higherIsBetter)).changes[0]?.verdict;
  assert.equal(verdict([79, 80, 81]), 'worse');
  assert.equal(verdict([79, 80, 81], false), 'better');
  assert.equal(verdict([89, 90, 91]), 'same');
  assert.equal(verdict([79, 80, 99]), 'unclear');
  assert.equal(verdict([50]), 'unclear');
});

test('the text and HTML reports both show the result, competitor, floor, target and change', () => {
  const report = reportOf([79, 80, 81]);
  const comparison = compare({ ...reportOf([98, 100, 102]), quick: true }, report);
  const words = [
    '80 bytes/s (79 to 81',
    'iperf3',
    '5G',
    'MISSED',
    'WORSE',
    'other sizes',
    `Node ${process.version}`,
    'not measured here',
  ];
  for (const text of [reportText(report, comparison), reportHtml(report, comparison)]) {
    assert.deepEqual(
      words.filter((word) => !text.includes(word)),
      [],
    );
  }
  assert.ok(!reportHtml(report, null).includes('<b>one'));
});

test('a saved report is parsed back unchanged, and other files are refused', () => {
  const report = reportOf([1]);
  assert.deepEqual(parseReport(JSON.stringify(report), 'a'), report);
  assert.equal(parseOutput(JSON.stringify(report.sections[0]))?.results.length, 1);
  for (const text of ['', 'null', '{"name":"report","sections":[1]}']) {
    assert.throws(() => parseReport(text, 'old.json'), /old.json is no report/);
  }
});

test('a benchmark that fails has its reason in the report', async () => {
  const report = await runReport(['nothing'], {
    quick: true,
    onProgress: () => {},
    onShare: () => {},
  });
  assert.match(reportText(report, null), /FAILED ERR_DWCP_USAGE: no benchmark "nothing"/);
});
