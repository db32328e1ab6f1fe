/**
 * The web UI's entry point. It holds the state that the agent streams, and redraws when that
 * changes.
 */
import { render } from '/page/preact.js';
import { html } from '/page/table.js';
import { VIEWS } from '/page/views.js';

/**
 * The agent sends an event at least every 2 s, so a longer silence means that the data is stale.
 */
const STALE_AFTER_MS = 6000;
const ASK_EVERY_MS = 5000;
const LINK = '#t=';
const NO_QUORUM =
  'No quorum: unprotected VMs keep running, but none can start or migrate, and this page may be out of date.';

/** The documents received from /events, keyed by `view/name`. */
let documents = new Map();
/** The last document fetched on demand, and its URL. */
let asked = { address: '', document: null };
let heardAt = 0;
let refusal = '';
let stream = null;
/** The error from the last failed request, shown above the view. */
let notice = '';
/** The proposed plan that is waiting for the operator's confirmation. */
let proposal = null;

function place() {
  const name = location.pathname.slice(1);
  const query = new URLSearchParams(location.search);
  const view = Object.hasOwn(VIEWS, name) ? name : 'overview';
  return { view, filter: query.get('filter') ?? '', vm: query.get('vm') };
}

function go(address, isNew) {
  notice = '';
  history[isNew ? 'pushState' : 'replaceState'](null, '', address);
  draw();
  ask();
}

/** Fetches a view that is too expensive for the live feed. */
async function ask() {
  const { view } = place();
  const address = `/${view}.json${location.search}`;
  if (!VIEWS[view].isAsked || document.hidden || refusal !== '') return;
  if (view === 'why' && place().vm === null) return;
  const answer = await request(address);
  if (answer !== null) asked = { address, document: answer };
  draw();
}

/** Fetches JSON. On failure, stores the error in `notice` and returns null. */
async function request(address, options) {
  const answer = await fetch(address, options).catch(() => null);
  if (answer?.ok) return answer.json();
  notice = (await answer?.text()) ?? 'The agent did not answer.';
  return null;
}

async function act(wish) {
  const answer = await request('/actions', { method: 'POST', body: JSON.stringify(wish) });
  if (answer === null) return draw();
  proposal = wish.type === 'evacuate' ? answer : null;
  go(wish.type === 'move' ? '/moves' : location.href, wish.type === 'move');
}

/**
 * The helpers that views use to offer actions. Buttons in table rows ask for confirmation, because
 * live updates can move a row under the pointer.
 */
function controls(vm) {
  const { node, actions } = documents.get('group/group');
  const button = (needed, label, wish, question) => {
    const click = () => (question === undefined || confirm(question)) && act(wish);
    return actions.includes(needed) && html`<button onClick=${click}>${label}</button>`;
  };
  return {
    node,
    vm,
    button,
    local: listOf('vms'),
    proposal,
    hosts: listOf('hosts').map(({ host }) => host),
  };
}

function listOf(view) {
  return [...documents].filter(([name]) => name.startsWith(`${view}/`)).map(([, each]) => each);
}

function content({ view, filter, vm }) {
  const { isAsked } = VIEWS[view];
  const drawView = (shown) => VIEWS[view].draw(shown, controls(vm));
  if (refusal !== '') return html`<p>${refusal}</p>`;
  if (heardAt === 0) return html`<p class="quiet">Waiting for the agent.</p>`;
  if (isAsked) {
    const isKnown = asked.address === `/${view}.json${location.search}`;
    const isEmpty = view === 'why' && vm === null;
    if (isEmpty) return drawView([]);
    return html`${vm === null ? '' : html`<h2>${vm}</h2>`}${isKnown ? drawView(asked.document) : ''}`;
  }
  if (view === 'overview') {
    const hosts = listOf('hosts').filter(({ vote }) => vote !== null);
    const lists = { hosts, vms: listOf('inventory'), moves: listOf('moves') };
    return VIEWS.overview.draw(listOf('group'), lists);
  }
  const all = listOf(view === 'vms' ? 'inventory' : view);
  if (view === 'group') return drawView(all);
  const wanted = filter.toLowerCase();
  const shown = all.filter((each) => JSON.stringify(each).toLowerCase().includes(wanted));
  const hidden = all.length - shown.length;
  const search = ({ target: { value } }) =>
    go(value === '' ? `/${view}` : `/${view}?${new URLSearchParams({ filter: value })}`, false);
  return html`<input type="search" placeholder="Filter" aria-label="Filter" value=${filter} onInput=${search} />
    ${drawView(shown)}
    ${hidden === 0 ? '' : html`<p class="quiet">${hidden} more do not match the filter.</p>`}`;
}

function draw() {
  const at = place();
  const ageMs = performance.now() - heardAt;
  const isStale = heardAt === 0 || ageMs > STALE_AFTER_MS;
  const { node = '', health } = documents.get('group/group') ?? {};
  const tabs = Object.entries(VIEWS).map(([name, { title }]) => {
    const current = name === at.view ? 'page' : null;
    return html`<a href=${`/${name}`} aria-current=${current}>${title}</a>`;
  });
  const heard = heardAt === 0 ? 'not connected' : `no update for ${Math.round(ageMs / 1000)} s`;
  render(
    html`<header><b>${node}</b>${tabs}<output>${isStale ? heard : 'live'}</output></header>
      ${health?.hasQuorum === false && html`<p class="banner" role="status">${NO_QUORUM}</p>`}
      ${notice && html`<p class="bad" role="alert">${notice}</p>`}
      <main class=${isStale && heardAt > 0 ? 'stale' : ''}>${content(at)}</main>`,
    document.body,
  );
  document.title = `${node} ${VIEWS[at.view].title}`;
}

function listen() {
  stream = new EventSource('/events');
  const hear = (type, change) => {
    stream.addEventListener(type, ({ data }) => {
      heardAt = performance.now();
      change(Object.entries(JSON.parse(data)));
      draw();
    });
  };
  hear('snapshot', (entries) => {
    documents = new Map(entries);
  });
  hear('patch', (entries) => {
    for (const [name, value] of entries) {
      if (value === null) documents.delete(name);
      else documents.set(name, value);
    }
  });
  hear('alive', () => {});
  // EventSource gives up after a refusal and hides the status, so a plain request fetches the reason.
  stream.addEventListener('error', async () => {
    if (stream.readyState !== EventSource.CLOSED) return;
    const answer = await fetch('/group.json');
    refusal = answer.ok
      ? 'Too many browser tabs are connected. Close one, and reload this one.'
      : await answer.text();
    draw();
  });
}

/**
 * Logs in with the secret in the link's fragment. It is posted explicitly, because browsers never
 * send the part after #.
 */
async function enter() {
  if (!location.hash.startsWith(LINK)) return;
  const answer = await fetch('/login', { method: 'POST', body: location.hash.slice(LINK.length) });
  history.replaceState(null, '', location.pathname + location.search);
  if (!answer.ok) refusal = await answer.text();
}

/**
 * Streams events only while the tab is visible, because a browser allows six connections per host
 * across all tabs.
 */
function follow() {
  stream?.close();
  if (!document.hidden && refusal === '') listen();
  ask();
}

document.addEventListener('click', (event) => {
  const link = event.target.closest('a');
  if (link === null || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  go(link.getAttribute('href'), true);
});
window.addEventListener('popstate', () => go(location.href, false));
setInterval(draw, 1000);
setInterval(ask, ASK_EVERY_MS);
draw();
await enter();
document.addEventListener('visibilitychange', follow);
follow();
draw();
