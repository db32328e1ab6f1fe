/** The agent on three simulated hosts: npx dwcp sim run scenario.js --seeds 1..200 */
import type { ClusterScenario } from 'dwcp/sim';
import { agent, load, runningVms } from './agent.js';

export const scenario: ClusterScenario = {
  hosts: 3,
  guests: { 'host-0': ['a', 'b', 'c', 'd', 'e', 'f'] },
  actors: [load],
  agent,
  settled: (nodes) => nodes.every((node) => runningVms(node).length === 2),
};
