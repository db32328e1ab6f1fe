/** The web UI's entry point. It draws the view that the address names, and again at each change. */
import { Connection, request } from '/page/connection.js';
import { dateAndTime } from '/page/format.js';
import { render } from '/page/preact.js';
import { html } from '/page/table.js';
import { VIEWS } from '/page/views.js';

const ASK_EVERY_MS = 2000;
const NO_QUORUM =
  'No quorum: unprotected VMs keep running, but none can start or migrate, and this page may be out of date.';
const READ_ONLY = "To act from here, list move, cancel or evacuate in the agent's page.actions.";

const connection = new Connection(draw);
/** The last answer to a view's own request, with its address. */
let asked = { address: null };
let pendingAddress = null;
/** Why the operator's last action failed. */
let actionError = '';
/** The proposed plan that is waiting for the operator's confirmation. */
let proposal = null;

function currentView() {
  const name = location.pathname.slice(1);
  return Object.hasOwn(VIEWS, name) ? VIEWS[name] : VIEWS.overview;
}

const currentQuery = () => new URLSearchParams(location.search);
const list = (view) => connection.list(view);
const addressToAsk = () => currentView().asks?.({ query: currentQuery(), list }) ?? null;

function go(address) {
  history.pushState(null, '', address);
  window.scrollTo(0, 0);
  enterView();
}

function enterView() {
  actionError = '';
  asked = { address: null };
  draw();
}

function setQuery(key, value) {
  const address = new URL(location.href);
  if (value === '') address.searchParams.delete(key);
  else address.searchParams.set(key, value);
  history.replaceState(null, '', address);
  draw();
}

/** Fetches what is too expensive for the live feed. */
async function ask() {
  const address = addressToAsk();
  if (address === null || address === pendingAddress || connection.state !== 'live') return;
  pendingAddress = address;
  const [{ lastEventId }] = list('group');
  const answer = await request(address);
  if (address !== pendingAddress) return;
  pendingAddress = null;
  asked = { address, lastEventId, ...answer };
  draw();
}

async function act(action) {
  const { document: answer, error = '' } = await request('/actions', JSON.stringify(action));
  actionError = error;
  if (error !== '') return draw();
  proposal = action.type === 'evacuate' ? answer : null;
  if (action.type === 'move') return go('/moves');
  draw();
  ask();
}

/** What a view draws from. */
function pageOf(group) {
  const may = (permission) => group.actions.includes(permission);
  // Buttons in table rows ask a question, because live updates can move a row under the pointer.
  const button = (permission, label, action, question) => {
    const click = () => (question === undefined || confirm(question)) && act(action);
    return may(permission) && html`<button onClick=${click}>${label}</button>`;
  };
  return {
    group,
    list,
    answer: asked.address === addressToAsk() ? asked.document : undefined,
    query: currentQuery(),
    setQuery,
    go,
    may,
    button,
    proposal,
  };
}

/** Without its agent the page knows nothing, so it shows nothing of what was true before. */
function drawBody(group) {
  const { state, refusal, heardAt } = connection;
  if (state === 'connecting') return html`<main><p class="quiet">Waiting for the agent.</p></main>`;
  if (state === 'refused') return html`<main><h1>No access</h1><p>${refusal}</p></main>`;
  if (state === 'lost') {
    const since = heardAt === null ? '' : ` since ${dateAndTime(heardAt)}`;
    return html`<p class="banner" role="alert">No connection to the agent${since}. The state of the cluster is unknown.</p>
      <main><p>VMs keep running without their agent. This page reconnects by itself; meanwhile, use the web UI of another host.</p></main>`;
  }
  const error = actionError || (asked.address === addressToAsk() && asked.error);
  return html`${!group.health.hasQuorum && html`<p class="banner" role="status">${NO_QUORUM}</p>`}
    ${error && html`<p class="error" role="alert">${error}</p>`}
    <main key=${location.pathname}>${currentView().draw(pageOf(group))}</main>`;
}

function drawHeader(group) {
  const tabs = Object.entries(VIEWS).map(([name, view]) => {
    const current = view === currentView() ? 'page' : null;
    return (
      view.isTab !== false && html`<a href=${`/${name}`} aria-current=${current}>${view.title}</a>`
    );
  });
  const isLive = connection.state === 'live';
  return html`<header>
    <a class="brand" href="/"><img src="/page/icon.svg" alt="" />dwcp <span class="quiet">${group?.node}</span></a>
    <nav>${tabs}</nav>
    <output>
      ${group?.actions.length === 0 && html`<span class="badge" title=${READ_ONLY}>read-only</span>`}
      <span class=${isLive ? 'badge good' : 'badge'}>${isLive ? 'live' : 'not connected'}</span>
    </output>
  </header>`;
}

function draw() {
  const [group] = list('group');
  if (connection.state !== 'live') [asked, pendingAddress] = [{ address: null }, null];
  else if (asked.address !== addressToAsk() || asked.lastEventId !== group.lastEventId) ask();
  render(html`${drawHeader(group)}${drawBody(group)}`, document.body);
  document.title = `${group?.node ?? 'dwcp'} ${currentView().title}`;
}

document.addEventListener('click', (event) => {
  const link = event.target.closest('a');
  if (link === null || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  go(link.getAttribute('href'));
});
window.addEventListener('popstate', enterView);
// A new link differs from the open page only in its fragment, so the browser does not reload.
window.addEventListener('hashchange', () => connection.open());
document.addEventListener('visibilitychange', () => connection.open());
setInterval(() => (currentView().isPolled || asked.error) && ask(), ASK_EVERY_MS);
connection.open();
