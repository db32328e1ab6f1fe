/** The template tag and the table that all views share. */
import htm from '/page/htm.js';
import { Component, h } from '/page/preact.js';

export const html = htm.bind(h);

/**
 * Long tables are truncated at first, because laying out a thousand rows would dominate the time to
 * first paint.
 */
const ROWS_AT_FIRST = 200;

/** Each column is `[heading, fill, cssClass?]`. A heading that ends in # marks a column of numbers. */
export function table(rows, columns, empty) {
  if (rows.length === 0) return html`<p class="quiet">${empty}</p>`;
  return html`<${Table} rows=${rows} columns=${columns} />`;
}

class Table extends Component {
  render({ rows, columns }, { isWhole }) {
    const shown = isWhole ? rows : rows.slice(0, ROWS_AT_FIRST);
    const showAll = () => this.setState({ isWhole: true });
    const offer = html`<p><button onClick=${showAll}>Show all ${rows.length} rows</button></p>`;
    return html`${drawRows(shown, columns)}${shown.length < rows.length && offer}`;
  }
}

function drawRows(rows, columns) {
  const heads = columns.map(([title]) => {
    const isNumber = title.endsWith('#');
    return html`<th class=${isNumber ? 'number' : ''}>${title.replace('#', '')}</th>`;
  });
  const lines = rows.map((row) => {
    const cells = columns.map(([title, fill, kind = '']) => {
      return html`<td class=${title.endsWith('#') ? 'number' : kind}>${fill(row)}</td>`;
    });
    return html`<tr>${cells}</tr>`;
  });
  return html`<table><thead><tr>${heads}</tr></thead><tbody>${lines}</tbody></table>`;
}
