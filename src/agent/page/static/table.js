/** The template tag and the table that all views share. */
import htm from '/page/htm.js';
import { h } from '/page/preact.js';

export const html = htm.bind(h);

/** Each column is `[heading, fill, cssClass?]`. A heading that ends in # marks a column of numbers. */
export function table(rows, columns, empty) {
  if (rows.length === 0) return html`<p class="quiet">${empty}</p>`;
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
