/** Creates join tokens, on the host that has the CA's key. */

import { requireConfigFile } from '../../agent/config-file.ts';
import type { GroupMember } from '../../api.ts';
import { loadAuthority } from '../../identity/files.ts';
import * as grants from '../../identity/online/grants.ts';
import { authorityPinOf, encodeToken } from '../../identity/online/token.ts';
import { DwcpError } from '../../util/errors.ts';
import { integerInRange, nodeId } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import { shell } from '../../util/shell.ts';
import { loadConfig, withAgent } from '../agent-connection.ts';
import { type JsonOption, printResult } from '../output.ts';
import { reportStep } from './agent-start.ts';

export interface TokenOptions extends JsonOption {
  readonly config?: string;
  readonly hours?: string;
  readonly replace?: true;
  readonly hostIsFenced?: true;
}

const HOUR_MS = 3_600_000;

/** Validates the arguments, and returns when the tokens will expire. */
export function validateAndGetTokenExpiryMs(
  hosts: readonly string[],
  { hours = '24' }: TokenOptions,
): number {
  for (const host of hosts) validateInput(nodeId, 'the name of a host', host);
  return (
    Date.now() + validateInput(integerInRange({ min: 1, max: 720 }), '--hours', hours) * HOUR_MS
  );
}

export async function printTokens(options: TokenOptions, hosts: readonly string[]): Promise<void> {
  const untilMs = validateAndGetTokenExpiryMs(hosts, options);
  const file = requireConfigFile(options.config);
  const { id, listen, advertise, identity, admin } = await loadConfig(file);
  const directory = grants.authorityDirectoryOf(identity);
  if (identity.renew !== true || !grants.hasAuthorityKey(directory)) {
    throw new DwcpError('ERR_DWCP_IDENTITY', `${id} has no online CA in ${directory}`, {
      hint: 'Run this on the host where "dwcp init" ran. If that is lost, or the CA is offline, see docs/how-to/certificates.md.',
    });
  }
  const members = await withAgent({ config: file }, (client) => client.groupMembers());
  const replacedMembers = members.filter(({ host }) => hosts.includes(host));
  for (const member of replacedMembers) checkMemberReplaceable(member, options);
  for (const host of hosts) {
    if (!admin.operators.includes(host)) continue;
    throw new DwcpError('ERR_DWCP_IDENTITY', `"${host}" is the name of an operator`, {
      hint: 'Choose another name.',
    });
  }
  for (const member of replacedMembers) await removeOldMember(file, member);
  const issuer = {
    issuer: id,
    address: { ...listen, ...advertise },
    pin: authorityPinOf(loadAuthority(directory).certificatePem),
  };
  const tokens: { host: string; token: string }[] = [];
  for (const host of new Set(hosts)) {
    const secret = await grants.createJoinSecret(directory, host, untilMs);
    tokens.push({ host, token: encodeToken({ ...issuer, host, secret }) });
  }
  const validUntil = new Date(untilMs).toISOString();
  const lines = tokens.map(({ host, token }) => `on ${host} run: ${shell`dwcp join ${token}`}`);
  const closingLine =
    tokens.length === 0
      ? 'to add a host, run here: dwcp token HOST'
      : `each token works once, until ${validUntil}; keep it secret`;
  printResult(options, { host: id, tokens, validUntil }, [...lines, closingLine].join('\n'));
}

function checkMemberReplaceable({ host, connected }: GroupMember, options: TokenOptions): void {
  if (!options.replace || !options.hostIsFenced) throw grants.nameTakenError(host);
  if (connected === false) return;
  throw new DwcpError('ERR_DWCP_CONFIG', `cannot replace "${host}": its agent is still running`, {
    hint: 'Check the name. If that host has only just gone down, wait a minute and try again.',
  });
}

async function removeOldMember(config: string, { host, vms }: GroupMember): Promise<void> {
  const change = { type: 'remove', host, hostIsFenced: true } as const;
  await withAgent({ config }, (client) => client.changeGroup(change));
  reportStep(`removed the old ${host} from the cluster`);
  if (vms.length === 0) return;
  reportStep(
    `it owned ${vms.join(', ')}; before the join, run: dwcp host claim ${host} --host-is-fenced`,
  );
}
