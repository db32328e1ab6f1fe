/** What an operator should know about a VM that has just been protected. */

import { actorsOf } from '../actors/assembly/node-actors.ts';
import type { DwcpNode } from '../api/node.ts';

export async function protectionWarnings(node: DwcpNode, vm: string): Promise<readonly string[]> {
  const { calls, vms } = actorsOf(node);
  const { volumes } = vms;
  const spec = vms.knowledge.specOf(vm);
  if (spec === null || !volumes) return [];
  return await calls.begin((done) => volumes.warnOfUnidentifiedDevices(vm, spec, done));
}
