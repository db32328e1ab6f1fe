/**
 * A VM's storage may hang, and with it the event loop or libuv's pool. So the code that manages VMs
 * reaches it only through `src/hypervisors/storage/storage.ts`. The exceptions are listed here.
 */
import type { SourceFile } from './source-file.ts';

const MANAGES_VMS = /^src\/(?:hypervisors|actors|system)\//;

/** The modules that may use `node:fs`, by what they use it for. None may follow a VM's path with it. */
const DIRECT_ACCESS = {
  '/proc, /sys and /dev, without following a link to a disk': `
    process/control-group storage/image-files process/control
    storage/calls system/host-figures libvirt/real/keeper qemu/checks/source
    qemu/checks/open-files qemu/network/configure qemu/network/devices
    process/find vmm/direct/touched-pages
    vmm/memory vmm/volumes/devices vmm/volumes/host
    vmm/volumes/processes`,
  'the data directory': `
    actors/assembly/directory-origin libvirt/real/keep-aside actors/standalone host/records
    memory/memory-guest memory/guest-files host/short-path host/used-mounts system/link-samples
    libvirt/real/memory-files
    libvirt/real/snapshots qemu/network/pending-commands qemu/passed-sockets qemu/real/files
    qemu/startup/dry-run-images qemu/startup/launcher qemu/startup/secret-files
    qemu/tpm/start-swtpm vmm/disks/images/host vmm/launch vmm/ready vmm/run-directory`,
  "the host's configuration, and libvirt's own directories": `
    system/host-files system/mount-table process/systemd-scope libvirt/real/daemon
    libvirt/real/domain-files libvirt/real/domain-log libvirt/real/hook libvirt/real/installation
    libvirt/real/local-libvirt libvirt/real/needs libvirt/real/running-domains
    libvirt/real/monitor-hold libvirt/real/monitor-taint
    libvirt/real/stream-socket libvirt/real/switch-ports vmm/stream/page-carrier`,
  "the files with a VM's RAM": `
    memory/memory libvirt/real/backing-directory libvirt/real/ram qemu/direct/early-ram
    qemu/direct/huge-pages qemu/direct/own-ram vmm/digests/ram-digests vmm/direct/other-writers
    vmm/direct/ram-files vmm/ram-arguments`,
};

/** `spawn` waits until its child has entered the directory. These name none of a VM's. */
const WORKING_DIRECTORY_ACCESS = 'system/commit libvirt/real/keeper qemu/tpm/start-swtpm';

const RULES = [
  {
    isUsedBy: usesNodeFs,
    allowed: Object.values(DIRECT_ACCESS).join(' '),
    advice: "use storage.ts for a VM's files, and list any other use of node:fs",
  },
  {
    isUsedBy: ({ code }: SourceFile) => /[{,]\s*cwd\s*[:,}]/.test(code),
    allowed: WORKING_DIRECTORY_ACCESS,
    advice: 'let the child change its directory, unless that is local and listed',
  },
].map((rule) => ({ ...rule, allowed: rule.allowed.trim().split(/\s+/) }));

export function fileAccessProblems(file: SourceFile): string[] {
  if (!MANAGES_VMS.test(file.path)) return [];
  return RULES.filter(
    ({ isUsedBy, allowed }) => isUsedBy(file) && !allowed.includes(moduleOf(file)),
  ).map(({ advice }) => `${file.path}: ${advice} in test/tidy/file-access.ts`);
}

/** The listed modules that no longer need to be. */
export function unusedFileAccessRights(files: readonly SourceFile[]): string[] {
  return RULES.flatMap(({ isUsedBy, allowed }) => {
    const users = files.filter(isUsedBy).map(moduleOf);
    return allowed.filter((module) => !users.includes(module));
  });
}

function usesNodeFs({ imports, text }: SourceFile): boolean {
  const uses = imports.filter(
    ({ specifier, typeOnly }) => /^(?:node:)?fs\b/.test(specifier) && !typeOnly,
  );
  return uses.length > (text.includes("import { constants } from 'node:fs';") ? 1 : 0);
}

function moduleOf({ path }: SourceFile): string {
  return path.replace(/^src\/(?:hypervisors\/)?|\.ts$/g, '');
}
