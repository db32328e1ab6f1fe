/** Which host a start or a failover chooses, given the hosts' answers. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { Failover } from '../../../src/protocols/vms/failover.ts';
import type { VmInput } from '../../../src/protocols/vms/procedure.ts';
import { Start } from '../../../src/protocols/vms/start.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { ADMITTED, BEGIN, DONE, Scene, steps, surveyed } from './scene.ts';

const UNFIT: VmInput = { type: 'refused', error: new DwcpError('ERR_DWCP_INCOMPATIBLE', 'no br7') };
const UNCERTAIN: VmInput = { type: 'admitted', hasNoWarnings: false };
const SURVEY = surveyed({ a: [], c: [] });

for (const [name, answers, host] of [
  ['skip a host that refuses the VM', [UNFIT, ADMITTED], 'c'],
  ['prefer a host that is certain it can run the VM', [UNCERTAIN, ADMITTED], 'c'],
  ['fall back to a host whose hook may make the VM runnable', [UNCERTAIN, UNFIT], 'a'],
] as const) {
  it(`when choosing a host, both a VM start and a failover ${name}`, () => {
    const { known } = new Scene();
    assert.equal(
      steps(new Start('new', undefined, known), BEGIN, DONE, SURVEY, ...answers).at(-1),
      `start ${host}`,
    );
    assert.equal(
      steps(new Failover('v', known), BEGIN, SURVEY, ...answers).at(-1),
      `inherit ${host}`,
    );
  });
}

it("a VM start that every host refuses reports each host's reason", () => {
  const start = new Start('new', undefined, new Scene().known);
  steps(start, BEGIN, DONE, SURVEY, UNFIT);
  const [end] = start.step(UNFIT);
  assert.ok(end?.type === 'finish' && !end.outcome.ok);
  assert.equal(end.outcome.error.message, '"new" cannot start on a: no br7; nor on c: no br7');
});

it('a VM start on a named host that refuses is not tried on another host', () => {
  const asked = steps(new Start('new', 'c', new Scene().known), BEGIN, DONE, SURVEY, UNFIT);
  assert.deepEqual(asked.slice(2), ['admit c', 'ERR_DWCP_INCOMPATIBLE']);
});
