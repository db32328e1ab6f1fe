/** `dwcp host claim`: runs the commands of `protocols/recovery/claim-host.ts` against an agent. */
import type { AdminClient } from '../../agent/admin-client.ts';
import {
  type ClaimedVm,
  type ClaimHostStep,
  claimHost,
  type StepResult,
} from '../../protocols/recovery/claim-host.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { nodeId } from '../../util/input/name.ts';
import { validateInput } from '../../util/input/validator.ts';
import { type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { describeFailure, printResult } from '../output.ts';

export async function claimAll(dead: string, options: ConnectionOptions): Promise<void> {
  validateInput(nodeId, 'the host', dead);
  const results: ClaimedVm[] = [];
  const show = (result: ClaimedVm): void => {
    const { vm, host, error } = result;
    results.push(result);
    if (error !== null) process.stderr.write(describeFailure(error, vm));
    else if (!options.json) process.stdout.write(`${vm} runs on ${host}\n`);
  };
  await withAgent(options, async (client) => {
    const { node, owners } = await client.status();
    const vms = owners.flatMap(({ vm, owner }) => (owner === dead ? vm : []));
    const members = await client.groupMembers();
    if (vms.length === 0 && !members.some(({ host }) => host === dead))
      throw unknownHostError(dead);
    const steps = claimHost(node, vms, show);
    let step = steps.next();
    while (!step.done) step = steps.next(await perform(client, dead, step.value));
  });
  const vms = results.map(({ error, ...result }) => {
    return {
      ...result,
      error: error && { code: error.code, message: error.message, hint: error.hint },
    };
  });
  const running = vms.filter(({ error }) => error === null).length;
  const text = `${running} of the ${vms.length} VMs of ${dead} run again`;
  printResult(options, { host: dead, vms }, vms.length === 0 ? `${dead} owns no VM` : text);
  if (running < vms.length) process.exitCode = 1;
}

async function perform(
  client: AdminClient,
  from: string,
  { type, vm }: ClaimHostStep,
): Promise<Outcome<StepResult>> {
  try {
    if (type === 'claim') return succeeded(await client.claim(vm, { from }));
    return succeeded({ host: await client.startVm(vm) });
  } catch (error) {
    if (error instanceof DwcpError) return failed(error);
    throw error;
  }
}

function unknownHostError(host: string): DwcpError {
  return new DwcpError('ERR_DWCP_PEER_UNKNOWN', `no host "${host}" is in the cluster`, {
    hint: 'See the hosts with: dwcp host list',
  });
}
