/** `dwcp host rejoin`, whether the agent runs, is stopped, or is restarted over and over. */
import { setTimeout as sleep } from 'node:timers/promises';
import { prepareRejoin } from '../../agent/admin/recovery.ts';
import type { AdminClient } from '../../agent/admin-client.ts';
import { requireConfigFile } from '../../agent/config-file.ts';
import { DwcpError } from '../../util/errors.ts';
import { type ConnectionOptions, loadConfig, withAgent } from '../agent-connection.ts';
import { printResult } from '../output.ts';
import { restartFailedService } from '../setup/agent-start.ts';
import { awaitAgent, canCommit, POLL_INTERVAL_MS } from './await-agent.ts';

const PREPARE_REJOIN_ATTEMPTS_MAX = 30;
/** Long enough for a service manager to start the agent again. */
const AGENT_START_TIMEOUT_MS = 6_000;
const REJOIN_WAIT_MS = 60_000;
/** The log of a busy cluster also grows on a host that is never admitted. */
const REJOIN_WAITS_MAX = 5;

export async function rejoin(options: ConnectionOptions): Promise<void> {
  const config = requireConfigFile(options.config);
  const { id: host, dataDir } = await loadConfig(config);
  await forgetClusterState(options, dataDir);
  restartFailedService(config);
  const isUp = await awaitAgent(options, AGENT_START_TIMEOUT_MS, async (client) => {
    return (await client.status()).node === host;
  });
  if (!isUp) {
    const text = `${host} rejoins its cluster as soon as its agent runs: systemctl start dwcp`;
    return printResult(options, { host, hasRejoined: false }, text);
  }
  await awaitRejoined(host, (isReady) => awaitAgent(options, REJOIN_WAIT_MS, isReady));
  printResult(options, { host, hasRejoined: true }, `${host} is back in its cluster`);
}

/** Repeats `wait` while the host keeps applying its cluster's log. Throws when it gives up. */
export async function awaitRejoined(
  host: string,
  wait: (isReady: (client: AdminClient) => Promise<boolean>) => Promise<boolean>,
): Promise<void> {
  let appliedIndex = 0;
  for (let waits = 1; ; waits += 1) {
    const indexBefore = appliedIndex;
    const hasRejoined = await wait(async (client) => {
      appliedIndex = Math.max(appliedIndex, (await client.status()).group.appliedIndex);
      return canCommit(client);
    });
    if (hasRejoined) return;
    if (appliedIndex === indexBefore || waits === REJOIN_WAITS_MAX)
      throw rejoinTimeoutError(host, waits * REJOIN_WAIT_MS);
  }
}

async function forgetClusterState(options: ConnectionOptions, dataDir: string): Promise<void> {
  for (let attempt = 1; ; attempt += 1) {
    const localPrepareError = await failureOf(prepareRejoin(dataDir));
    if (localPrepareError === null) return;
    const agentRequestError = await failureOf(
      withAgent(options, (client) => client.recovery({ type: 'rejoin' })),
    );
    if (agentRequestError === null) return;
    if (agentRequestError.code !== 'ERR_DWCP_PEER_UNREACHABLE') throw agentRequestError;
    if (attempt === PREPARE_REJOIN_ATTEMPTS_MAX) throw localPrepareError;
    await sleep(POLL_INTERVAL_MS);
  }
}

async function failureOf(work: Promise<unknown>): Promise<DwcpError | null> {
  try {
    await work;
    return null;
  } catch (error) {
    if (error instanceof DwcpError) return error;
    throw error;
  }
}

function rejoinTimeoutError(host: string, waitedMs: number): DwcpError {
  const what = `"${host}" has not rejoined within ${waitedMs / 1000} s, and its agent keeps trying`;
  return new DwcpError('ERR_DWCP_TIMEOUT', what, {
    hint: `The other hosts need a quorum without it: see "dwcp status" there. If this host knows none of them, run "dwcp group remove ${host} --host-is-fenced" there, and here: dwcp host join ADDRESS. Under pbft, run there: dwcp group add ${host}`,
  });
}
