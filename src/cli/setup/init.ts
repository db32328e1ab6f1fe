/** Sets up the first host of a cluster. A run that died half-way can be repeated. */

import { existsSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { hostname } from 'node:os';
import { join } from 'node:path';
import { allowNewCluster, formerPeersOf } from '../../actors/assembly/former-peers.ts';
import { GROUP_OPTIONS } from '../../actors/options/accept.ts';
import { createAuthority } from '../../identity/authority.ts';
import { loadAuthority, saveAuthority } from '../../identity/files.ts';
import * as grants from '../../identity/online/grants.ts';
import { crlFileOf, signNextCrl } from '../../identity/revocation-signing.ts';
import { DwcpError } from '../../util/errors.ts';
import { nodeId } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import { loadConfig, withAgent } from '../agent-connection.ts';
import { reportStep, startAgent } from './agent-start.ts';
import * as host from './host-files.ts';
import { printTokens, type TokenOptions, validateAndGetTokenExpiryMs } from './tokens.ts';

export interface InitOptions extends host.SetupOptions, TokenOptions {
  readonly name?: string;
  readonly newCluster?: boolean;
  readonly electionMs?: string;
}

export async function initCluster(hosts: readonly string[], options: InitOptions): Promise<void> {
  const untilMs = validateAndGetTokenExpiryMs(hosts, options);
  const id = validateInput(nodeId, '--name', options.name ?? hostname().split('.')[0]);
  const files = host.resolveHostSetupPaths(id, options);
  const config = files.configFile;
  const directory = grants.authorityDirectoryOf(files);
  // Hosts of an earlier CA can be no part of this cluster.
  const isNewCluster = options.newCluster === true || !grants.hasAuthorityKey(directory);
  if (existsSync(config) && (await loadConfig(config)).identity.renew === true) {
    if (!grants.hasAuthorityKey(directory)) host.checkHostNotSetUp(files, []);
    host.checkAdvertisedAsBefore(config, await loadConfig(config), options);
    reportStep(`keeping ${config}, which exists already`);
  } else await createFirstHost(files, options, untilMs);
  await refuseSecondCluster(config, isNewCluster);
  await startAgent(config, ({ group }) => group.leader !== null && !!group.cluster.identity);
  reportStep(`the CA's key is in ${directory}: back it up, because hosts cannot join without it`);
  const members = await withAgent({ config }, (client) => client.groupMembers());
  const hostsToInvite = hosts.filter((name) => !members.some((member) => member.host === name));
  await printTokens({ ...options, config }, hostsToInvite);
}

async function refuseSecondCluster(file: string, isNewCluster: boolean): Promise<void> {
  const config = await loadConfig(file);
  const hasCluster = existsSync(join(config.dataDir, 'owner', 'founders'));
  if (hasCluster || (await formerPeersOf(config)) === null) return;
  if (isNewCluster) return allowNewCluster(config);
  const what = `"${config.id}" belongs to a cluster, but ${config.dataDir} has none: a second one could run the same VMs`;
  throw new DwcpError('ERR_DWCP_CONFIG', what, {
    hint: 'Mount the data directory. If it is lost, run: dwcp host rejoin. If the whole cluster is lost, power off its other hosts, stop this agent, and add --new-cluster.',
  });
}

async function createFirstHost(
  files: host.HostSetupPaths,
  options: InitOptions,
  untilMs: number,
): Promise<void> {
  const directory = grants.authorityDirectoryOf(files);
  const isRepeatedRun = grants.hasAuthorityKey(directory);
  host.checkHostNotSetUp(files, isRepeatedRun ? [] : [files.certFile, files.caFile, directory]);
  const electionMs =
    options.electionMs === undefined
      ? undefined
      : validateInput(GROUP_OPTIONS.electionMs, '--election-ms', options.electionMs);
  const addresses = await host.resolveAddresses(options.listen ?? host.detectOwnAddress(), options);
  host.createHostKey(files);
  if (!isRepeatedRun) {
    const temporaryCaDirectory = `${directory}.new`;
    rmSync(temporaryCaDirectory, { recursive: true, force: true });
    saveAuthority(temporaryCaDirectory, await createAuthority());
    await signNextCrl(temporaryCaDirectory, []);
    renameSync(temporaryCaDirectory, directory);
  }
  const secret = await grants.createJoinSecret(directory, files.id, untilMs);
  const request = { host: files.id, secret, publicKey: host.publicKeyOf(files) };
  host.writeHostFiles(files, {
    ...addresses,
    group: { electionMs },
    certificatePem: await grants.redeemJoinToken(directory, request, async () => false),
    authorityPem: loadAuthority(directory).certificatePem,
    crlPem: readFileSync(crlFileOf(directory), 'utf8'),
  });
  reportStep(`wrote ${files.configFile} for ${files.id} at ${addresses.listen.host}`);
}
