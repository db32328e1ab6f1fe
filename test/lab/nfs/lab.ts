/** Runs a command on an emulated host whose kernel has NFS and iSCSI. $LAB_NFS_TOOLS and $LAB_ISCSI_TOOLS have their programs. */
import { execFileSync } from 'node:child_process';
import { checkout } from '../../../src/util/checkout.ts';
import { labCommand, ONE_PROCESSOR } from '../emulated/command.ts';

/** The directory into which these Debian packages are unpacked. */
function fetchTools(name: string, first: string, second: string): string {
  const script = `import { fetched } from './scripts/debian-packages.mjs';
    console.log(fetched('${name}', '${first}', ['${second}'], 'The NFS lab needs it.'));`;
  const args = ['--input-type=module', '--eval', script];
  return execFileSync(process.execPath, args, { cwd: checkout, encoding: 'utf8' }).trim();
}

await labCommand({
  name: 'nfs',
  guest: 'nfs-lab',
  // The clock counts instructions. In real time, three emulated agents would miss their own time
  // limits whenever this machine is busy.
  hardware: [...ONE_PROCESSOR, '-icount', 'shift=0'],
  bootsMax: 1,
  setUp: 'ip link set lo up',
  // The checkout was built outside, and nothing can be fetched from inside.
  environment: {
    LAB_NFS_TOOLS: fetchTools('nfs', 'nfs-kernel-server', 'nfs-common'),
    LAB_ISCSI_TOOLS: fetchTools('iscsi', 'tgt', 'open-iscsi'),
    DWCP_NO_SETUP: '1',
  },
  defaultLimitSec: 3600,
});
