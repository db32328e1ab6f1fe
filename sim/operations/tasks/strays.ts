/** Somebody starts a QEMU by hand on the shared disk of a running VM, which is then started again. */
import { storageOf } from '../../hypervisor/disk/storage.ts';
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { stop } from './vms.ts';

const VM = 'db';
const FIRST_PID = 1_000_000;
const REPORT_POLLS_MAX = 8;

export function* startStrayWriter(op: Operator, isSilenced: boolean = op.chance(50)): Script {
  const { world, copies, agents, journal } = op.site;
  const [copy] = copies.of(VM);
  const host = op.pick(op.agents);
  if (copy === undefined || host === undefined) return;
  const storage = storageOf(host);
  // Once a migration has copied the disk to a host, no other host can open it.
  const images = copy.process.block.images.filter((image) => storage.find(image.path) === image);
  if (images.length === 0) return;
  const writer = { pid: FIRST_PID + op.random.below(FIRST_PID), images };
  const { strayWriters } = storage;
  const isReported = (at: SimHost): boolean =>
    agents
      .node(at)
      ?.vms.knowledge.log()
      .documents.byKey.get(`writers/${host.name}`)
      ?.text.includes(`${writer.pid}`) === true;
  strayWriters.add(writer);
  try {
    for (let poll = 0; poll < REPORT_POLLS_MAX && !op.agents.some(isReported); poll += 1)
      yield* op.sleep(0.5);
    // A start that began earlier is refused, because the VM has run since.
    if (copy.process.isExecuting && op.agents.some(isReported))
      journal.record('strayReported', host, { writer });
    if (isSilenced) op.site.machine(host).stopAgent(op.drawUs(3, 10));
    if (op.chance(30)) copies.kill(copy);
    else yield* stop(op, VM);
    const at = op.pick(op.agents);
    const started = at && (yield* op.run(at, { type: 'start', vm: VM }));
    const refusal = started?.ok === false ? started.error.message : '';
    world.sometimes('a stray writer prevented a start', /\(qemu\) .* writes to/.test(refusal));
    world.sometimes("a silent host's report prevented a start", /last reported/.test(refusal));
    yield* op.sleep(0, 3);
  } finally {
    strayWriters.delete(writer);
  }
}
