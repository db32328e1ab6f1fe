/** The selected event in full, with the state of its hosts before and after. */

/** Creates a DOM element. String children become text nodes, and are never parsed as HTML. */
export function element(tag, properties, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children);
  return made;
}

export const seconds = (us) => (us / 1e6).toFixed(6);

export function detailOf(timeline, index, select) {
  const {
    atUs,
    kind,
    actor,
    text,
    cause,
    lane,
    targets = [],
    changes,
    isLost,
  } = timeline.rows[index];
  const lanes = new Set([lane, ...targets, ...changes.map(([changed]) => changed)]);
  const back = { onclick: () => select(cause), disabled: cause === null };
  return [
    element('h2', {}, `${kind} ${actor}`),
    element('p', {}, `at ${seconds(atUs)} s${isLost ? ', never received' : ''}`),
    element('p', {}, element('code', {}, text)),
    element('button', back, 'To the cause (←)'),
    ...[...lanes].flatMap((each) => stateTable(timeline, each, index)),
  ];
}

function stateTable(timeline, lane, index) {
  const [before, after] = [index, index + 1].map((end) => stateBefore(timeline, lane, end));
  if (after.size === 0) return [];
  const cells = (tag, ...texts) => texts.map((text) => element(tag, {}, text ?? '-'));
  const isSame = (field) => before.get(field) === after.get(field);
  const fields = [...new Set([...before.keys(), ...after.keys()])];
  const changedFirst = fields.sort((a, b) => isSame(a) - isSame(b));
  const lines = changedFirst.map((field) => {
    const [was, is] = [before.get(field), after.get(field)];
    if (was !== is) return element('tr', { className: 'changed' }, ...cells('td', field, was, is));
    return element('tr', {}, ...cells('td', field), element('td', { colSpan: 2 }, is));
  });
  const head = element('tr', {}, ...cells('th', '', 'before', 'after'));
  return [element('h2', {}, timeline.lanes[lane]), element('table', {}, head, ...lines)];
}

function stateBefore({ initial, rows }, lane, end) {
  const state = new Map();
  const apply = ([changed, field, value]) => {
    if (changed !== lane) return;
    if (value === null) state.delete(field);
    else state.set(field, value);
  };
  initial.forEach(apply);
  for (let index = 0; index < end; index += 1) rows[index].changes.forEach(apply);
  return state;
}
