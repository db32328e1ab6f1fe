/** Mistakes that the authors of host agents make, as edits of the compiled programs. */

export interface Bug {
  readonly name: string;
  /** The compiled file, relative to `dist/`. */
  readonly file: string;
  readonly edits: readonly (readonly [before: string | RegExp, after: string])[];
  /** The violation that the bug causes. Any other would be a second bug. */
  readonly symptom: RegExp;
}

const SERVICE = 'examples/service';
const AGENT = 'test/embedding/programs/addresses/agent.js';
const ALLOCATOR = 'test/embedding/programs/addresses/allocator.js';
export const IMAGES = 'test/embedding/programs/images.js';

const ADD_INCREMENTS = `
  const sums = (await usage(node).get(node.id))?.value ?? {};
  for (const [tenant, seconds] of Object.entries(totals))
    sums[tenant] = (sums[tenant] ?? 0) + seconds - (reported[tenant] ?? 0);
  await usage(node).put(node.id, sums);`;

const FREE_UNUSED = `
  const vms = node.owners().map(({ vm }) => vm);
  const table = node.documents('addresses', { parse: String });
  const free = ({ name, value }) => vms.includes(value) || table.delete(name);
  table.list().then((all) => Promise.all(all.map(free))).catch(() => {});`;

export const BUGS: readonly Bug[] = [
  {
    name: 'simulation finds a service that checks a quota without a compare-and-set',
    file: `${SERVICE}/account.js`,
    edits: [['ifRevision: tenantRevision', '']],
    symptom: /two users were given|than its quota|than they ordered/,
  },
  {
    name: 'simulation finds a service that creates a second VM for a repeated request',
    file: `${SERVICE}/account.js`,
    edits: [['order.key === key', 'false']],
    symptom: /than they ordered/,
  },
  {
    name: 'simulation finds a service that takes a failed stop for a stopped VM',
    file: `${SERVICE}/controller.js`,
    edits: [[/return (this.#node.vms.stop.*);/, 'await $1.catch(() => {});']],
    symptom: /, and runs|than its quota|other VMs run/,
  },
  {
    name: 'simulation finds a service whose controller makes its calls without ifHeld',
    file: `${SERVICE}/controller.js`,
    edits: [['{ ifHeld: lease }', '{}']],
    symptom: /, and runs|than its quota|other VMs run|is still defined/,
  },
  {
    name: 'simulation finds a service that bills the frozen copy of a migrating VM',
    file: `${SERVICE}/meter.js`,
    edits: [[/state === .running./, 'true']],
    symptom: /charged for a VM that did not run/,
  },
  {
    name: 'simulation finds a service that repeats an increment of a bill',
    file: `${SERVICE}/meter.js`,
    edits: [
      ['let reported;', 'let reported = counted;'],
      ['await usage(node).put(node.id, totals);', ADD_INCREMENTS],
    ],
    symptom: /billed (more|less) than the journal has/,
  },
  {
    name: 'simulation finds a service that renames its journal without fsync',
    file: `${SERVICE}/meter.js`,
    edits: [['flush: true', '']],
    symptom: /JSON|billed more than the journal has/,
  },
  {
    name: 'simulation finds a service whose feed hides a gap',
    file: `${SERVICE}/feed.js`,
    edits: [['response.write(RESET)', '']],
    symptom: /the feed/,
  },
  {
    name: 'simulation finds a service that exits on a timeout',
    file: `${SERVICE}/meter.js`,
    edits: [['error instanceof DwcpError', "$& && error.code !== 'ERR_DWCP_TIMEOUT'"]],
    symptom: /agent: .*timed out/,
  },
  {
    name: 'simulation finds an agent that keeps the routes of VMs that left while it was down',
    file: AGENT,
    edits: [['!mayBeHere(node, vm)', 'false']],
    symptom: /routes VMs that it does not have/,
  },
  {
    name: 'simulation finds an agent that removes the routes of running VMs when it stops',
    file: AGENT,
    edits: [["signal.reason.code !== 'ERR_DWCP_CLOSED'", 'true']],
    symptom: /has no route/,
  },
  {
    name: 'simulation finds an agent that frees addresses based on an outdated VM list',
    file: AGENT,
    edits: [['const follow =', `${FREE_UNUSED}\nconst follow =`]],
    symptom: /two VMs have one address|changed its address/,
  },
  {
    name: 'simulation finds an allocator that allocates again for a repeated request',
    file: ALLOCATOR,
    edits: [['if (own)', 'if (false)']],
    symptom: /two addresses|changed its address/,
  },
  {
    name: 'simulation finds a controller that writes without checking its lease',
    file: ALLOCATOR,
    edits: [['{ ifHeld: lease }', '{}']],
    // The late write takes an address from another VM, or gives its own VM a second one.
    symptom: /two VMs have one address|changed its address|a VM has two addresses/,
  },
  {
    name: 'simulation finds a controller that ignores the end of its lease term',
    file: ALLOCATOR,
    edits: [['clearInterval(announcing)', 'node.guests()']],
    symptom: /two controllers/,
  },
  {
    name: 'simulation finds an image distributor that writes an image in place',
    file: IMAGES,
    edits: [[/const draft = .*/, 'const draft = target;']],
    symptom: /is damaged/,
  },
  {
    name: 'simulation finds an image distributor that uses one temporary name for all images',
    file: IMAGES,
    edits: [['randomUUID()}', "'draft'}"]],
    symptom: /is damaged|ENOENT/,
  },
  {
    name: 'simulation finds an image distributor that renames an image without fsync',
    file: IMAGES,
    edits: [['await file.sync();', '']],
    symptom: /is damaged/,
  },
  {
    name: 'simulation finds an image distributor that never resends an image',
    file: IMAGES,
    edits: [
      [
        'names.includes(name)',
        'names.includes(name) || (node.sent ??= new Set()).has(peer + name)',
      ],
      ['const stream = await', 'node.sent.add(peer + name); const stream = await'],
    ],
    symptom: /ENOENT/,
  },
  {
    name: 'simulation finds an image distributor in which a dead host blocks the other peers',
    file: IMAGES,
    edits: [[/await Promise.all\(peers.*/, 'await repeat(() => Promise.all(peers.map(supply)));']],
    symptom: /without host-\d.*ENOENT/,
  },
];
