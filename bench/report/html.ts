/** The report as one page without scripts: a bar for each median, a dot for each run. */
import type { BenchResult } from '../document.ts';
import type { Comparison } from './comparison.ts';
import type { Report, Section } from './document.ts';
import { PUBLISHED } from './published.ts';
import {
  type Annotation,
  annotations,
  describeEnvironment,
  formatCompact,
  measured,
  OVERVIEW,
  overview,
  publishedLine,
} from './wording.ts';

const STYLE = `
body { max-width: 70rem; margin: 2rem auto; padding: 0 1rem; color: #1c2430; font: 14px/1.5 system-ui, sans-serif }
table { border-collapse: collapse } td, th { padding: .15rem 2rem .15rem 0; text-align: left }
h2 { margin-top: 2.5rem } h3 { margin: 0 0 .3rem; font-size: 1em } p { margin: .2rem 0 }
article { padding: .7rem 0; border-top: 1px solid #dce1e8; break-inside: avoid }
.plot { display: grid; grid-template-columns: 2fr 3fr 3fr; gap: .1rem 1rem; align-items: center }
svg { width: 100%; height: 14px; overflow: visible } small { font-weight: normal }
.ours { fill: #6cb0ff } .peer { fill: #c3cad4 } .floor { fill: none; stroke: #98a4b4 }
.good { color: #1a7f45 } .bad { color: #b42318 } .quiet, small { color: #5c6878 }`;

interface Markup {
  readonly source: string;
}

/** A template tag that HTML-escapes interpolated strings. */
function html(
  parts: TemplateStringsArray,
  ...holes: readonly (string | readonly Markup[])[]
): Markup {
  const filled = holes.map((hole) =>
    typeof hole === 'string'
      ? hole.replace(/[&<>"]/g, (letter) => `&#${letter.charCodeAt(0)};`)
      : hole.map(({ source }) => source).join('\n'),
  );
  return { source: String.raw({ raw: parts }, ...filled) };
}

export function reportHtml(report: Report, comparison: Comparison | null): string {
  const rows = overview(report).map(([bench = '', ...counts]) => {
    const cells = counts.map((count) => html`<td>${count}</td>`);
    return html`<tr><td><a href="#${bench}">${bench}</a></td>${cells}</tr>`;
  });
  return html`<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>dwcp benchmarks</title>
<style>${[{ source: STYLE }]}</style>
<h1>dwcp benchmarks</h1>
${describeEnvironment(report, comparison).map((line) => html`<p>${line}</p>`)}
<table><tr>${OVERVIEW.map((title) => html`<th>${title}</th>`)}</tr>${rows}</table>
${report.sections.map((each) => section(each, comparison))}
</html>
`.source;
}

function section({ bench, results, error }: Section, comparison: Comparison | null): Markup {
  const published = PUBLISHED.filter((figure) => figure.bench === bench).map(
    (figure) =>
      html`<p class="quiet">${publishedLine(figure)} (<a href="${figure.source}">source</a>)</p>`,
  );
  const cases = results.map(
    (result) => html`<article>
<h3>${result.case} <small>${result.higherIsBetter ? 'more' : 'less'} is better</small></h3>
<div class="plot">${plot(result)}</div>
${annotations(bench, result, comparison).map(renderAnnotation)}
</article>`,
  );
  const body =
    error === null ? cases : [renderAnnotation({ label: 'FAILED', tone: 'bad', text: error })];
  return html`<h2 id="${bench}">dwcp bench ${bench}</h2>${published}${body}`;
}

function renderAnnotation({ label, tone, text }: Annotation): Markup {
  return html`<p><b class="${tone}">${label}</b> ${text}</p>`;
}

/** The bars of one case share a scale that begins at zero. */
function plot(result: BenchResult): readonly Markup[] {
  const { ours, peers, floor } = result;
  const bars = [
    {
      kind: 'ours',
      name: 'dwcp',
      median: ours.median,
      samples: ours.samples,
      label: measured(result),
    },
  ];
  for (const { name, median, samples, ratio } of peers) {
    const label = `${formatCompact(median)}, ours/theirs ${formatCompact(ratio.median)}`;
    bars.push({ kind: 'peer', name, median, samples, label });
  }
  if (floor !== null) {
    const { name, value: median } = floor;
    bars.push({
      kind: 'floor',
      name: `floor: ${name}`,
      median,
      samples: [],
      label: formatCompact(median),
    });
  }
  const most = Math.max(...bars.flatMap(({ median, samples }) => [median, ...samples])) || 1;
  const percent = (value: number): string => `${Math.max(0, (100 * value) / most).toFixed(1)}%`;
  return bars.map(({ kind, name, median, samples, label }) => {
    const dots = samples.map((sample) => html`<circle cx="${percent(sample)}" cy="7" r="2"/>`);
    return html`<span>${name}</span>
<svg aria-hidden="true"><rect class="${kind}" width="${percent(median)}" height="14"/>${dots}</svg>
<span>${label}</span>`;
  });
}
