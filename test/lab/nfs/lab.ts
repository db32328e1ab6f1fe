/** Runs a command on an emulated host whose kernel has NFS. $LAB_NFS_TOOLS has the server's programs. */
import { execFileSync } from 'node:child_process';
import { checkout } from '../../../src/util/checkout.ts';
import { labCommand, ONE_PROCESSOR } from '../emulated/command.ts';

const FETCH = `import { fetched } from './scripts/debian-packages.mjs';
  console.log(fetched('nfs', 'nfs-kernel-server', ['nfs-common'], 'The NFS lab needs it.'));`;
const tools = execFileSync(process.execPath, ['--input-type=module', '--eval', FETCH], {
  cwd: checkout,
  encoding: 'utf8',
}).trim();

await labCommand({
  name: 'nfs',
  guest: 'nfs-lab',
  // The clock counts instructions. In real time, three emulated agents would miss their own time
  // limits whenever this machine is busy.
  hardware: [...ONE_PROCESSOR, '-icount', 'shift=0'],
  bootsMax: 1,
  setUp: 'ip link set lo up',
  // The checkout was built outside, and nothing can be fetched from inside.
  environment: { LAB_NFS_TOOLS: tools, DWCP_NO_SETUP: '1' },
  defaultLimitSec: 3600,
});
