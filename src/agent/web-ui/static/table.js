/** The template tag, the table and its filter, which all views share. */
import htm from '/page/htm.js';
import { Component, h } from '/page/preact.js';

export const html = htm.bind(h);

/**
 * Long tables are truncated at first, because laying out a thousand rows would dominate the time to
 * first paint.
 */
const ROWS_AT_FIRST = 200;

/** A state in a word or two. `kind` is `good`, `busy`, `warning` or `bad`. */
export function badge(text, kind = '', title = undefined) {
  return html`<span class=${`badge ${kind}`} title=${title}>${text}</span>`;
}

export function filterBox({ query, setQuery }) {
  return html`<input type="search" placeholder="Filter" aria-label="Filter"
    value=${query.get('filter')} onInput=${({ target }) => setQuery('filter', target.value)} />`;
}

/**
 * Each column is `[heading, fill, cssClass?]`. The class `actions` marks what the filter skips.
 * `keyOf` names a row's subject, so that the focus and a selection never pass to another's row.
 */
export function table(label, rows, { columns, keyOf, empty, filter = null }) {
  if (rows.length === 0) return html`<p class="quiet">${empty}</p>`;
  const shown = filter ? rows.filter((row) => matches(row, columns, filter)) : rows;
  const hiddenCount = rows.length - shown.length;
  return html`${shown.length > 0 && h(Table, { label, rows: shown, columns, keyOf })}
    ${hiddenCount > 0 && html`<p class="quiet">The filter hides ${hiddenCount} of ${rows.length}.</p>`}`;
}

function matches(row, columns, filter) {
  const cells = columns.flatMap(([, fill, kind]) => (kind === 'actions' ? [] : textOf(fill(row))));
  const text = cells.join(' ').toLowerCase();
  return filter
    .toLowerCase()
    .split(/\s+/)
    .every((word) => text.includes(word));
}

function textOf(content) {
  if (Array.isArray(content)) return content.map(textOf).join('');
  if (content?.props) return textOf(content.props.children);
  return typeof content === 'boolean' ? '' : `${content ?? ''}`;
}

class Table extends Component {
  render({ label, rows, columns, keyOf }, { isWhole }) {
    const shown = isWhole ? rows : rows.slice(0, ROWS_AT_FIRST);
    const showAll = () => this.setState({ isWhole: true });
    const heads = columns.map(([heading, , kind]) => html`<th class=${kind}>${heading}</th>`);
    // A narrow window has no heading row, and shows `data-label` above each cell.
    const cellsOf = (row) =>
      columns.map(
        ([heading, fill, kind]) =>
          html`<td class=${kind} data-label=${heading}>${fill(row) ?? '-'}</td>`,
      );
    const lines = shown.map((row) => html`<tr key=${keyOf(row)}>${cellsOf(row)}</tr>`);
    return html`<table aria-label=${label}><thead><tr>${heads}</tr></thead><tbody>${lines}</tbody></table>
      ${shown.length < rows.length && html`<p><button onClick=${showAll}>Show all ${rows.length} rows</button></p>`}`;
  }
}
