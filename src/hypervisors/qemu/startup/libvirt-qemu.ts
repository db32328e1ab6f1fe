import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';

/** Refuses to control a QEMU behind the back of libvirt, which gives each one a master key. */
export function refuseLibvirtQemu(args: readonly string[]): void {
  if (!args.some((arg) => /masterKey0.*master-key\.aes/.test(arg))) return;
  const setting = args[args.indexOf('-name') + 1] ?? '';
  const name = /^guest=((?:[^,]|,,)+)/.exec(setting)?.[1]?.replaceAll(',,', ',') ?? 'NAME';
  throw new DwcpError('ERR_DWCP_USAGE', `that QEMU belongs to libvirt, as the domain "${name}"`, {
    hint: `Adopt the domain instead: ${shell`dwcp vm adopt --libvirt ${name}`}`,
  });
}
