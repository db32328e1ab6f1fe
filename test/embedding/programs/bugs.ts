/** Mistakes that the authors of host agents make, as edits of the compiled programs. */

export interface Bug {
  readonly name: string;
  /** The compiled file, relative to `dist/`. */
  readonly file: string;
  readonly edits: readonly (readonly [before: string | RegExp, after: string])[];
  /** The violation that the bug causes. Any other would be a second bug. */
  readonly symptom: RegExp;
}

const AGENT = 'examples/addresses/agent.js';
const ALLOCATOR = 'examples/addresses/allocator.js';
export const USAGE = 'test/embedding/programs/usage.js';
export const IMAGES = 'test/embedding/programs/images.js';

const FREE_UNUSED = `
  const vms = node.owners().map(({ vm }) => vm);
  const table = node.documents('addresses', { parse: String });
  const free = ({ name, value }) => vms.includes(value) || table.delete(name);
  table.list().then((all) => Promise.all(all.map(free))).catch(() => {});`;

export const BUGS: readonly Bug[] = [
  {
    name: 'routes of VMs that left while no agent ran are kept',
    file: AGENT,
    edits: [['!mayBeHere(node, vm)', 'false']],
    symptom: /routes VMs that it does not have/,
  },
  {
    name: 'a stopping agent cuts off its running VMs',
    file: AGENT,
    edits: [["signal.reason.code !== 'ERR_DWCP_CLOSED'", 'true']],
    symptom: /has no route/,
  },
  {
    name: 'addresses are freed by an outdated view of the VMs',
    file: AGENT,
    edits: [['const follow =', `${FREE_UNUSED}\nconst follow =`]],
    symptom: /two VMs have one address|changed its address/,
  },
  {
    name: 'a repeated request allocates again',
    file: ALLOCATOR,
    edits: [['if (own)', 'if (false)']],
    symptom: /two addresses|changed its address/,
  },
  {
    name: 'the controller writes without its lease',
    file: ALLOCATOR,
    edits: [['{ ifHeld: lease }', '{}']],
    symptom: /two VMs have one address|changed its address/,
  },
  {
    name: 'the controller ignores the end of its term',
    file: ALLOCATOR,
    edits: [['clearInterval(announcing)', 'node.guests()']],
    symptom: /two controllers/,
  },
  {
    name: 'a retry counts twice',
    file: USAGE,
    edits: [['now?.value.lastCharge === lastCharge', 'false']],
    symptom: /counted twice/,
  },
  {
    name: 'a time-out ends the agent',
    file: USAGE,
    edits: [['error.isRetryable', "error.isRetryable && error.code !== 'ERR_DWCP_TIMEOUT'"]],
    symptom: /agent: .*timed out/,
  },
  {
    name: 'an image is written in place',
    file: IMAGES,
    edits: [[/const draft = .*/, 'const draft = target;']],
    symptom: /is damaged/,
  },
  {
    name: 'all images share one temporary name',
    file: IMAGES,
    edits: [['randomUUID()}', "'draft'}"]],
    symptom: /is damaged|ENOENT/,
  },
  {
    name: 'an image is renamed without fsync',
    file: IMAGES,
    edits: [['await file.sync();', '']],
    symptom: /is damaged/,
  },
  {
    name: 'an image is sent only once',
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
    name: 'one loop serves all peers, so a dead host holds up the others',
    file: IMAGES,
    edits: [[/await Promise.all\(peers.*/, 'await repeat(() => Promise.all(peers.map(supply)));']],
    symptom: /without host-\d.*ENOENT/,
  },
];
