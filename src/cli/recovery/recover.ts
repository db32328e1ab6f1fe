/** `dwcp group recover`: prints what may be lost and what to do next, and never prompts. */
import type { RecoveredVm, RecoveryReport } from '../../ports/recovery.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import { type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { formatTable, printFailure, printNote, printResult } from '../output.ts';
import { awaitAgent } from './await-agent.ts';

const AGENT_RESTART_TIMEOUT_MS = 60_000;

export async function recoverCluster(options: ConnectionOptions, isDryRun: boolean): Promise<void> {
  printNote('asking the other hosts what they have; this takes 3 to 20 s');
  const report = await withAgent(options, (client) =>
    client.recovery({ type: 'recover', isDryRun }),
  );
  const isClusterReady =
    isDryRun ||
    (await awaitAgent(options, AGENT_RESTART_TIMEOUT_MS, async (client) => {
      const { leader, cluster } = (await client.status()).group;
      return leader !== null && cluster.identity === report.identity;
    }));
  if (isClusterReady || !options.json) printResult(options, report, describeRecovery(report));
  if (isClusterReady) return;
  const what = `the recovery is recorded, but the cluster has no leader after ${AGENT_RESTART_TIMEOUT_MS / 1000} s`;
  const hint = `Make sure that the agents on ${report.voters.join(', ')} run, then check: dwcp status`;
  printFailure(
    new DwcpError('ERR_DWCP_TIMEOUT', what, { hint }),
    options.json === true,
    null,
    report,
  );
  process.exitCode = 1;
}

function describeRecovery(report: RecoveryReport): string {
  const { isDryRun, identity, lastIndex, survivors, voters, absent, vms } = report;
  const rows = vms.map((vm) => [
    vm.vm,
    vm.owner ?? '-',
    describeVmState(vm),
    suggestedRecoveryCommands(vm).join('; ') || '-',
  ]);
  return [
    isDryRun ? 'dry run: nothing was changed' : `recovered; the cluster is now ${identity}`,
    `survivors: ${survivors.join(', ')} (voters: ${voters.join(', ')})`,
    // The report does not say who was removed, but such a host is always a survivor without a vote.
    ...(survivors.length > voters.length
      ? [
          'if this host had been removed, the recovery makes it a member again. Remove it once more afterwards: dwcp group remove HOST',
        ]
      : []),
    `absent: ${absent.join(', ')}. Together they may be a quorum of the old cluster, and start its VMs again. So keep them off, and bring back only one at a time.`,
    `may be lost: what they decided after log entry ${lastIndex}, such as definitions, rules, starts, stops and migrations. A VM may have been on another of them, with newer disks.`,
    ...(vms.length > 0 ? ['', formatTable(['VM', 'OWNER', 'STATE', 'NEXT'], rows)] : []),
    '',
    isDryRun
      ? 'to go on, power the absent hosts off and run: dwcp group recover --host-is-fenced'
      : 'for each absent host, run "dwcp host rejoin" on it, or here: dwcp group remove HOST --host-is-fenced',
  ].join('\n');
}

function describeVmState({ state, wasMovingTo: previousMigrationTarget }: RecoveredVm): string {
  const text = state === 'absent' ? 'owner absent' : state;
  return previousMigrationTarget === null
    ? text
    : `${text}, migration to ${previousMigrationTarget} aborted`;
}

function suggestedRecoveryCommands({
  vm,
  owner,
  state,
  needsConfirmation,
}: RecoveredVm): readonly string[] {
  const steps = {
    running: [],
    stopped: [],
    absent: [`dwcp host claim ${owner} --host-is-fenced`],
    frozen: [
      `on ${owner}: ${shell`dwcp vm claim ${vm} --host-is-fenced --discard-copy`} (or --resume-copy)`,
    ],
    unknown: [`if it has no process on ${owner}: ${shell`dwcp vm stop ${vm} --already-off`}`],
  }[state];
  return needsConfirmation
    ? [`check its disks, ${shell`dwcp vm confirm ${vm} --is-off`}`, ...steps]
    : steps;
}
