/** Sets up a further host from a join token. Each step is skipped if an earlier run did it. */
import { existsSync, readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import type { AdminClient } from '../../agent/admin-client.ts';
import type { GroupMember } from '../../api.ts';
import { hookFileOf } from '../../hypervisors/libvirt/real/hook.ts';
import { parseGuardedUuids } from '../../hypervisors/libvirt/real/hook-program.ts';
import { isLibvirtInstalled } from '../../hypervisors/libvirt/real/installation.ts';
import { readTextOrEmpty } from '../../hypervisors/process/find.ts';
import { saveFile } from '../../identity/files.ts';
import { sendCaRequest } from '../../identity/online/exchange.ts';
import { decodeToken, type JoinToken, sha256 } from '../../identity/online/token.ts';
import { DEFAULT_LIBVIRT_SOCKET } from '../../ports/libvirt/daemon.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError } from '../../util/errors.ts';
import { loadConfig, withAgent } from '../agent-connection.ts';
import { formatMemberTable } from '../commands/group.ts';
import { printResult } from '../output.ts';
import { awaitAgent, canCommit, POLL_INTERVAL_MS } from '../recovery/await-agent.ts';
import { reportStep, startAgent } from './agent-start.ts';
import * as host from './host-files.ts';

/** Three voters survive the loss of one. More are the operator's choice, but an even number gains nothing. */
const VOTERS_WANTED = 3;
const JOIN_TIMEOUT_MS = 60_000;
const HOOK_INSTALL_TIMEOUT_MS = 30_000;
const TRANSIENT_ERROR_CODES = [
  'ERR_DWCP_NO_QUORUM',
  'ERR_DWCP_OUTCOME_UNKNOWN',
  'ERR_DWCP_TIMEOUT',
];

export async function joinWithToken(text: string, options: host.SetupOptions): Promise<void> {
  const token = decodeToken(text === '-' ? readFileSync(0, 'utf8') : text);
  const files = host.resolveHostSetupPaths(token.host, options);
  const config = files.configFile;
  // This file tells a repeated join from one that would overwrite another setup.
  const tokenDigestFile = `${files.keyFile}.token`;
  const digest = sha256(token.secret);
  if (!existsSync(tokenDigestFile) || readFileSync(tokenDigestFile, 'utf8') !== digest) {
    host.checkHostNotSetUp(files, [files.certFile]);
    host.createHostKey(files);
    saveFile(tokenDigestFile, digest);
  }
  if (existsSync(config)) host.checkAdvertisedAsBefore(config, await loadConfig(config), options);
  else await enrolWithCa(token, files, options);
  await startAgent(config, () => true);
  await joinCluster(config, token);
  const members = await withAgent({ config }, (client) => becomeVoterIfNeeded(client, token.host));
  await awaitHookInstalled(config);
  printResult(options, members, formatMemberTable(members));
}

async function enrolWithCa(
  { host: name, issuer, address, pin, secret }: JoinToken,
  files: host.HostSetupPaths,
  options: host.SetupOptions,
): Promise<void> {
  const request = { type: 'join', host: name, secret, publicKey: host.publicKeyOf(files) } as const;
  const reply = await sendCaRequest({ host: issuer, address, pin }, request);
  const { authorityPem, certificatePem, crlPem, electionMs } = reply;
  assert(certificatePem !== undefined && crlPem !== undefined, 'the CA grants or refuses');
  const addresses = await host.resolveAddresses(options.listen ?? reply.localAddress, options);
  const group = { join: true, electionMs } as const;
  host.writeHostFiles(files, { ...addresses, group, authorityPem, certificatePem, crlPem });
  reportStep(`wrote ${files.configFile} for ${name} at ${addresses.listen.host}`);
}

async function joinCluster(config: string, { host: name, address }: JoinToken): Promise<void> {
  await withAgent({ config }, (client) =>
    client.joinGroup(address).catch(async (error: unknown) => {
      // The agent has the log already if this is a repetition, or a host that knew its name has called.
      if ((await client.groupMembers()).length === 0) throw error;
    }),
  );
  // The log lists an earlier host of this name too. Only a commit shows that this one is in.
  if (await awaitAgent({ config }, JOIN_TIMEOUT_MS, canCommit)) return;
  const what = `"${name}" has not joined within ${JOIN_TIMEOUT_MS / 1000} s`;
  throw new DwcpError('ERR_DWCP_TIMEOUT', what, {
    hint: 'See "dwcp status" here and on another host, then repeat this command.',
  });
}

/** This host may have old definitions of the cluster's domains, which libvirt would start. */
async function awaitHookInstalled(config: string): Promise<void> {
  const socket = (await loadConfig(config)).libvirt?.socket ?? DEFAULT_LIBVIRT_SOCKET;
  const isHookCurrent = async (client: AdminClient): Promise<boolean> => {
    const guardedUuids = parseGuardedUuids(readTextOrEmpty(hookFileOf(socket)));
    const vms = await client.definedVms();
    return vms.every(({ spec }) => spec.kind !== 'libvirt' || guardedUuids.includes(spec.uuid));
  };
  if (
    !isLibvirtInstalled(socket) ||
    (await awaitAgent({ config }, HOOK_INSTALL_TIMEOUT_MS, isHookCurrent))
  )
    return;
  const what = `this host has joined, but its agent has not installed ${hookFileOf(socket)}, so libvirt here could start a second copy of a domain`;
  throw new DwcpError('ERR_DWCP_TIMEOUT', what, {
    hint: 'See why with "journalctl -u dwcp", then repeat this command.',
  });
}

/** Outlasts an election, and a moment in which a busy host loses sight of the leader. */
export async function becomeVoterIfNeeded(
  client: Pick<AdminClient, 'groupMembers' | 'changeGroup'>,
  name: string,
): Promise<readonly GroupMember[]> {
  const untilMs = performance.now() + JOIN_TIMEOUT_MS;
  for (;;) {
    const members = await client.groupMembers();
    const voters = members.filter(({ vote }) => vote !== 'no').map((member) => member.host);
    const hasEnoughVoters = voters.length >= VOTERS_WANTED && voters.length % 2 === 1;
    if (hasEnoughVoters && !voters.includes(name)) return members;
    try {
      return await client.changeGroup({ type: 'add', host: name });
    } catch (error) {
      const isTransient = error instanceof DwcpError && TRANSIENT_ERROR_CODES.includes(error.code);
      if (!isTransient || performance.now() > untilMs) throw error;
      await sleep(POLL_INTERVAL_MS);
    }
  }
}
