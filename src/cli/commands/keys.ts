/** `dwcp keys`: the cluster's certificate authority, which issues and revokes certificates. */

import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Command } from 'commander';
import { CRL_VALIDITY_DAYS, CRL_VALIDITY_DAYS_MAX } from '../../identity/crl-validity.ts';
import { checkNodeId } from '../../identity/node-id.ts';
import type { CrlSigningReceipt } from '../../identity/revocation-signing.ts';
import { DwcpError } from '../../util/errors.ts';
import { addCommand, type JsonOption, printResult } from '../output.ts';

interface KeysOptions extends JsonOption {
  readonly dir: string;
  readonly out?: string;
}

interface RevokeOptions extends JsonOption {
  readonly dir: string;
  readonly serial?: string;
  readonly days: string;
}

const DEFAULT_CA_DIRECTORY = './dwcp-keys';

export function addKeysCommands(program: Command): void {
  const keys = program
    .command('keys')
    .description("create the cluster's CA, and issue and revoke certificates");
  keys.addHelpText('after', '\nExample:\n  dwcp keys init && dwcp keys issue host-a');
  addCommand(
    keys,
    'init',
    'create the certificate authority (CA)',
    'dwcp keys init --dir ./dwcp-keys',
  )
    .option('--dir <directory>', 'the CA directory', DEFAULT_CA_DIRECTORY)
    .action(async (options: KeysOptions) => {
      const { createAuthority } = await import('../../identity/authority.ts');
      const { signNextCrl } = await import('../../identity/revocation-signing.ts');
      const { saveAuthority } = await import('../../identity/files.ts');
      saveAuthority(options.dir, await createAuthority());
      const { crlFile } = await signNextCrl(options.dir, []);
      const certificate = join(options.dir, 'ca.pem');
      const key = join(options.dir, 'ca.key.pem');
      printResult(
        options,
        { caFile: certificate, caKeyFile: key, crlFile },
        `${certificate}: CA certificate; copy it to every host\n${crlFile}: revocation list (CRL); copy it to every host whenever it changes\n${key}: CA private key; keep it off the hosts`,
      );
    });
  addCommand(
    keys,
    'issue <node>',
    'issue a key and certificate for a host or an operator',
    'dwcp keys issue host-a --dir ./dwcp-keys --out ./host-a',
  )
    .option('--dir <directory>', 'the CA directory', DEFAULT_CA_DIRECTORY)
    .option('--out <directory>', 'output directory (default: NODE inside the CA directory)')
    .action(async (node: string, options: KeysOptions) => {
      const { issueNodeIdentity } = await import('../../identity/authority.ts');
      const { recordIssuedCertificate } = await import('../../identity/revocation-signing.ts');
      const { loadAuthority, saveNodeIdentity } = await import('../../identity/files.ts');
      const identity = await issueNodeIdentity(loadAuthority(options.dir), node);
      recordIssuedCertificate(options.dir, identity.certificatePem);
      const files = saveNodeIdentity(options.out ?? join(options.dir, node), identity);
      printResult(options, files, Object.values(files).join('\n'));
    });
  addRevocationCommands(keys);
}

function addRevocationCommands(keys: Command): void {
  const daysHelp = `days for which the CRL is valid, 1 to ${CRL_VALIDITY_DAYS_MAX}`;
  addCommand(
    keys,
    'revoke <node>',
    'revoke the certificates of a host or an operator, and sign a new CRL',
    'dwcp keys revoke host-a --dir ./dwcp-keys',
  )
    .option('--dir <directory>', 'the CA directory', DEFAULT_CA_DIRECTORY)
    .option('--serial <number>', 'revoke only this serial number, as openssl prints it')
    .option('--days <days>', daysHelp, `${CRL_VALIDITY_DAYS}`)
    .action(async (node: string, options: RevokeOptions) => {
      checkNodeId(node);
      const crlReceipt = await signCrl(options, () => serialsToRevoke(node, options));
      const what =
        crlReceipt.added.length === 0
          ? `the certificates of ${node} were already revoked`
          : `revoked certificates of ${node}: ${crlReceipt.added.join(', ')}`;
      printResult(options, crlReceipt, `${what}\n${describeCrlReceipt(crlReceipt)}`);
    });
  addCommand(
    keys,
    'crl',
    'renew the certificate revocation list (CRL) before it expires',
    'dwcp keys crl --dir ./dwcp-keys',
  )
    .option('--dir <directory>', 'the CA directory', DEFAULT_CA_DIRECTORY)
    .option('--days <days>', daysHelp, `${CRL_VALIDITY_DAYS}`)
    .action(async (options: RevokeOptions) => {
      const crlReceipt = await signCrl(options, async () => []);
      printResult(options, crlReceipt, describeCrlReceipt(crlReceipt));
    });
}

async function signCrl(
  options: RevokeOptions,
  listSerials: () => Promise<readonly string[]>,
): Promise<CrlSigningReceipt> {
  const { withAuthorityLock } = await import('../../identity/authority-lock.ts');
  const { signNextCrl } = await import('../../identity/revocation-signing.ts');
  return withAuthorityLock(options.dir, async () =>
    signNextCrl(options.dir, await listSerials(), parseCrlDays(options)),
  );
}

async function serialsToRevoke(
  node: string,
  { dir, serial }: RevokeOptions,
): Promise<readonly string[]> {
  if (serial !== undefined) {
    if (serial.length <= 64 && /^[0-9a-f:]*[1-9a-f][0-9a-f:]*$/i.test(serial)) return [serial];
    throw new DwcpError('ERR_DWCP_USAGE', `"${serial}" is not a certificate serial number`, {
      hint: 'Use the hexadecimal digits that "openssl x509 -noout -serial" prints.',
    });
  }
  const { serialsIssuedTo } = await import('../../identity/revocation-signing.ts');
  const serials = serialsIssuedTo(dir, node);
  if (serials.length > 0) return serials;
  throw new DwcpError(
    'ERR_DWCP_IDENTITY',
    `the CA in ${dir} has no record of a valid certificate for "${node}"`,
    {
      hint: 'Check the name, or give the serial number of the certificate with --serial.',
    },
  );
}

function parseCrlDays({ days }: RevokeOptions): number {
  const count = Number(days);
  if (Number.isInteger(count) && count >= 1 && count <= CRL_VALIDITY_DAYS_MAX) return count;
  throw new DwcpError('ERR_DWCP_USAGE', `--days cannot be "${days}"`, {
    hint: `Use a whole number from 1 to ${CRL_VALIDITY_DAYS_MAX}: the days for which the certificate revocation list stays valid.`,
  });
}

function describeCrlReceipt({ crlFile, number, revoked, goodUntil }: CrlSigningReceipt): string {
  const what = `CRL ${number} with ${revoked} revoked, valid until ${goodUntil.slice(0, 10)}`;
  const isDistributedByAgent = existsSync(join(dirname(crlFile), 'hosts'));
  return `${crlFile}: ${what}; ${isDistributedByAgent ? "the agent of the CA's host distributes it" : 'copy it to every host'}`;
}
