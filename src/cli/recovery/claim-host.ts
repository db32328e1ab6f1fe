/** `dwcp host claim`: runs the commands of `protocols/recovery/claim-host.ts` against an agent. */
import type { AdminClient } from '../../agent/admin-client.ts';
import {
  type ClaimHostStep,
  type ClaimStepResult,
  claimAndStartVms,
  idleVmsOf,
  type VmClaimResult,
} from '../../protocols/recovery/claim-host.ts';
import { urgencyOf } from '../../protocols/vms/urgency.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { nodeId } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import { shell } from '../../util/shell.ts';
import { type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { describeFailure, printLine, printNote, printResult } from '../output.ts';

export async function claimVmsOfHost(deadHost: string, options: ConnectionOptions): Promise<void> {
  validateInput(nodeId, 'the host', deadHost);
  const results: VmClaimResult[] = [];
  const reportResult = (result: VmClaimResult): void => {
    const { vm, host, error } = result;
    results.push(result);
    if (error !== null) process.stderr.write(describeFailure(error, vm));
    else if (!options.json) printLine(`${vm} runs on ${host}`);
  };
  await withAgent(options, async (client) => {
    const status = await client.status();
    const { node, owners } = status;
    const rules = await client.rules();
    const knowledge = { rules: () => rules };
    const vms = owners
      .flatMap(({ vm, owner }) => (owner === deadHost ? vm : []))
      .sort((a, b) => urgencyOf(b, knowledge) - urgencyOf(a, knowledge));
    const idleVms = node === deadHost ? [] : idleVmsOf(status);
    const members = await client.groupMembers();
    if (vms.length === 0 && !members.some(({ host }) => host === deadHost))
      throw unknownHostError(deadHost);
    await client.call('confirmHostOff', { host: deadHost });
    const steps = claimAndStartVms(node, vms, reportResult, idleVms);
    let step = steps.next();
    while (!step.done) step = steps.next(await performClaimStep(client, deadHost, step.value));
    for (const vm of idleVms.filter((each) => !results.some((result) => result.vm === each)))
      printNote(idleVmWarning(vm));
  });
  const vms = results.map(({ error, ...result }) => {
    return {
      ...result,
      error: error && { code: error.code, message: error.message, hint: error.hint },
    };
  });
  const runningCount = vms.filter(({ error }) => error === null).length;
  const text = `${runningCount} of the ${vms.length} VMs of ${deadHost} run again`;
  printResult(options, { host: deadHost, vms }, vms.length === 0 ? `${deadHost} owns no VM` : text);
  if (runningCount < vms.length) process.exitCode = 1;
}

async function performClaimStep(
  client: AdminClient,
  from: string,
  { type, vm, ...terms }: ClaimHostStep,
): Promise<Outcome<ClaimStepResult>> {
  try {
    if (type === 'claim') return succeeded(await client.claim(vm, { ...terms, from }));
    return succeeded({ host: await client.startVm(vm) });
  } catch (error) {
    if (error instanceof DwcpError) return failed(error);
    throw error;
  }
}

/** An agent that has restarted cannot tell whether an earlier claim left this VM off. */
function idleVmWarning(vm: string): string {
  return `warning: this host already owns "${vm}", which does not run. See why with "dwcp vm list"; if an earlier claim left it off, run: ${shell`dwcp vm start ${vm}`}`;
}

function unknownHostError(host: string): DwcpError {
  return new DwcpError('ERR_DWCP_PEER_UNKNOWN', `no host "${host}" is in the cluster`, {
    hint: 'See the hosts with: dwcp host list',
  });
}
