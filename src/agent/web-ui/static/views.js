/** Lists the views, and renders those of the consensus and of the last hour. */
import { Chart } from '/page/chart.js';
import { drawEvents } from '/page/events.js';
import { rate } from '/page/format.js';
import { drawHosts } from '/page/hosts.js';
import { drawMigrations } from '/page/migrations.js';
import { drawNotes, drawOverview } from '/page/overview.js';
import { drawFlags, drawPlans } from '/page/steering.js';
import { html } from '/page/table.js';
import { chosenVm, drawDestinations, drawVms } from '/page/vms.js';

/**
 * By path. `asks` gives the address of what a view needs besides the live feed. It is fetched again
 * after each event of the cluster, and every few seconds too if it `isPolled`.
 */
export const VIEWS = {
  overview: { title: 'Overview', draw: drawOverview },
  vms: { title: 'VMs', draw: drawVms },
  moves: { title: 'Migrations', draw: drawMigrations, asks: () => '/events.json?kind=migration' },
  events: { title: 'Events', draw: drawEvents, asks: ({ query }) => `/events.json?${vmOf(query)}` },
  hosts: { title: 'Hosts', draw: drawHosts },
  group: { title: 'Cluster', draw: drawCluster },
  plans: { title: 'Plans', draw: drawPlans, asks: () => '/plans.json', isPolled: true },
  flags: { title: 'Flags', draw: drawFlags, asks: () => '/flags.json', isPolled: true },
  history: { title: 'Traffic', draw: drawTraffic, asks: () => '/history.json', isPolled: true },
  why: {
    title: 'Placement',
    draw: drawDestinations,
    asks: (page) => (chosenVm(page)?.host ? `/why.json?${vmOf(page.query)}` : null),
    isPolled: true,
    isTab: false,
  },
};

function vmOf(query) {
  return new URLSearchParams([...query].filter(([key]) => key === 'vm'));
}

function drawCluster({ group }) {
  const { leader, problem, voters, term, commitIndex, appliedIndex, health } = group;
  const facts = [
    ['Leader', leader ?? html`<span class="bad">${problem ?? 'none'}</span>`],
    ['Voters', voters.join(', ')],
    ...consensusFacts(group.consensus),
    ['Term', term],
    ['Log', `${commitIndex} entries, ${commitIndex - appliedIndex} of them not yet applied here`],
  ];
  return html`<h1>Cluster</h1>
    <dl>${facts.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>
    ${drawNotes(health) || html`<p class="quiet">No problems and no warnings.</p>`}`;
}

function consensusFacts({ engine, era, why, reputes }) {
  const repute = ({ host, suspectedOf, convictedOf, isQuarantined }) => {
    const text = `${host}: ${convictedOf ?? suspectedOf}${isQuarantined ? '; in quarantine' : ''}`;
    if (convictedOf === null) return ['Suspected, no proof', text];
    return ['Convicted', html`<span class="bad">${text}</span>`];
  };
  return [['Consensus', `${engine}, era ${era}: ${why}`], ...reputes.map(repute)];
}

function drawTraffic({ answer, group }) {
  const { at = [], sentBytesPerSec, receivedBytesPerSec, dirtyBytesPerSec, moves } = answer ?? {};
  if (at.length < 2) return html`<p class="quiet">The charts appear after a few seconds.</p>`;
  const rates = [at, sentBytesPerSec, receivedBytesPerSec, dirtyBytesPerSec];
  const names = ['sent', 'received', 'written by outgoing VMs'];
  return html`<h1>The last hour on ${group.node}</h1>
    <h2>Traffic to and from other hosts</h2>
    <${Chart} key="rates" columns=${rates} names=${names} format=${rate} />
    <h2>Concurrent migrations</h2>
    <${Chart} key="moves" columns=${[at, moves]} names=${['migrations']} format=${String} />`;
}
