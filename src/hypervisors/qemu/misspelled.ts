/**
 * Finds a misspelled option in a definition, which would otherwise fail only at the VM's start. An
 * option that resembles none of QEMU 10 passes, because a later QEMU may have it.
 */
import { DwcpError } from '../../util/errors.ts';
import { isOneTypoApart } from '../../util/input/typos.ts';
import { readCommandLine } from '../vmm/command-line.ts';

/** Shorter names are left out, because many of them are a single letter apart. */
const KNOWN_QEMU_OPTIONS: readonly string[] = `
-preconfig accel acpitable action add-fd append audio audiodev blockdev cdrom chardev compat
daemonize debugcon device dfilter display drive dump-vmstate enable-kvm enable-sync-profile fsdev
full-screen global icount incoming initrd iscsi jitdump kernel loadvm machine mem-path
mem-prealloc monitor mtdblock netdev no-fd-bootchk no-reboot no-shutdown no-user-config
nodefaults nographic object only-migratable option-rom overcommit parallel perfmap pflash pidfile
plugin qmp-pretty readconfig run-with sandbox serial smbios snapshot spice tpmdev trace usbdevice
version virtfs watchdog-action win2k-hack xen-attach xen-domid xen-domid-restrict
`
  .trim()
  .split(/\s+/);

export function refuseMisspelledOptions(args: readonly string[]): void {
  for (const { name } of readCommandLine(args)) {
    if (name.length < 5 || KNOWN_QEMU_OPTIONS.includes(name)) continue;
    const intendedOption = KNOWN_QEMU_OPTIONS.find((option) => isOneTypoApart(name, option));
    if (intendedOption === undefined) continue;
    throw new DwcpError('ERR_DWCP_USAGE', `QEMU has no option -${name}`, {
      hint: `Did you mean -${intendedOption}?`,
    });
  }
}
