/** Sets up a further host from a join token. Each step is skipped if an earlier run did it. */
import { existsSync, readFileSync } from 'node:fs';
import type { AdminClient } from '../../agent/admin-client.ts';
import type { GroupMember } from '../../api.ts';
import { replaceFile } from '../../identity/files.ts';
import { ask } from '../../identity/online/exchange.ts';
import { decodeToken, type JoinToken, sha256 } from '../../identity/online/token.ts';
import { assert } from '../../util/assert.ts';
import { withAgent } from '../agent-connection.ts';
import { describe } from '../commands/group.ts';
import { printResult } from '../output.ts';
import { report, startAgent } from './agent-start.ts';
import * as host from './host-files.ts';

/** Three voters survive the loss of one. More are the operator's choice. */
const VOTERS_WANTED = 3;

export async function join(text: string, options: host.SetupOptions): Promise<void> {
  const token = decodeToken(text === '-' ? readFileSync(0, 'utf8') : text);
  const files = host.hostFiles(token.host, options);
  const config = files.configFile;
  // This file tells a repeated join from one that would overwrite another setup.
  const mark = `${files.keyFile}.token`;
  const digest = sha256(token.secret);
  if (!existsSync(mark) || readFileSync(mark, 'utf8') !== digest) {
    host.refuseUsed(files, [files.certFile]);
    host.createKey(files);
    replaceFile(mark, digest);
  }
  if (!existsSync(config)) await enrol(token, files, options);
  await startAgent(config, () => true);
  await withAgent({ config }, async (client) => {
    if ((await client.groupMembers()).length === 0) await client.joinGroup(token.address);
  });
  await startAgent(config, ({ group }) => group.leader !== null);
  const members = await withAgent({ config }, (client) => voteIfNeeded(client, token));
  printResult(options, members, describe(members));
}

async function enrol(
  { host: name, issuer, address, pin, secret }: JoinToken,
  files: host.HostFiles,
  options: host.SetupOptions,
): Promise<void> {
  const request = { type: 'join', host: name, secret, publicKey: host.publicKeyOf(files) } as const;
  const reply = await ask({ host: issuer, address, pin }, request);
  const { authorityPem, certificatePem, crlPem, electionMs } = reply;
  assert(certificatePem !== undefined && crlPem !== undefined, 'the CA grants or refuses');
  const listen = await host.listenAddress(options.listen ?? reply.localHost);
  const group = { join: true, electionMs } as const;
  host.writeHost(files, { listen, group, authorityPem, certificatePem, crlPem });
  report(`wrote ${files.configFile} for ${name} at ${listen.host}`);
}

async function voteIfNeeded(
  client: AdminClient,
  token: JoinToken,
): Promise<readonly GroupMember[]> {
  const members = await client.groupMembers();
  const voters = members.filter(({ vote }) => vote !== 'no').map((member) => member.host);
  if (voters.length >= VOTERS_WANTED && !voters.includes(token.host)) return members;
  return client.changeGroup({ type: 'add', host: token.host });
}
