// `dwcp bench` on the Node that the package bundles, because published figures must be those that
// its users get. The checkout must be built: its addon loads in any Node, as the package's does.
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { pinnedRuntime } from './package/node.mjs';
import { root } from './setup.mjs';

const args = [join(root, 'bin/dwcp.js'), 'bench', ...process.argv.slice(2)];
// The setup would rebuild everything for another version of Node.
const env = { ...process.env, DWCP_NO_SETUP: '1' };
// The terminal sends Ctrl-C to the benchmark too, which must finish its clean-up.
process.on('SIGINT', () => {});
const node = join(pinnedRuntime(), 'bin/node');
const { status, error } = spawnSync(node, args, { stdio: 'inherit', env });
if (error) throw error;
process.exitCode = status ?? 1;
