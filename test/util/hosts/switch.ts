/**
 * Importing this module runs the whole program again in a network of its own, where it is the switch
 * between the test's hosts. It reaches them and their guests with ordinary sockets, and nothing else:
 * what it needs from the internet is fetched first. Its processes, mounts and temporary files end
 * with it, even if it is killed. A user who is not root needs user namespaces.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';

export const NAMESPACE_SCRIPT: string = fileURLToPath(
  new URL('../../../../test/util/hosts/namespace.sh', import.meta.url),
);
export const UNSHARE: readonly string[] = ['unshare', '--net', '--mount', '--propagation', 'slave'];
export const SWITCH = { name: 'switch', address: '10.77.0.254' } as const;

const INSIDE = 'DWCP_TEST_IS_SWITCH';
/** The commands that download something on first use. */
const DOWNLOADS = [['scripts/qemu.mjs'], ['scripts/qemu.mjs', '--kernel']];

if (process.env[INSIDE] === undefined) process.exit(runAgainInside());
delete process.env[INSIDE];
// The MAC is fixed, because a bridge otherwise takes that of a port, and ports come and go.
ip([
  `link add ${SWITCH.name} address 02:77:00:00:00:fe up type bridge`,
  `address add ${SWITCH.address}/24 dev ${SWITCH.name}`,
]);

/** Runs commands of `ip` at the switch, or behind a host's command prefix. */
export function ip(commands: readonly string[], prefix: readonly string[] = []): void {
  const [program = '', ...args] = [...prefix, 'ip', '-batch', '-'];
  execFileSync(program, args, { input: `${commands.join('\n')}\n` });
}

function runAgainInside(): number {
  for (const args of DOWNLOADS) execFileSync(process.execPath, args);
  const command = [
    ...[...UNSHARE, ...(process.getuid?.() === 0 ? [] : ['--map-root-user'])],
    ...['setpriv', '--pdeathsig', 'TERM', 'bash', NAMESPACE_SCRIPT, 'switch'],
    ...[process.execPath, ...process.execArgv, ...process.argv.slice(1)],
  ];
  // This process reports the processor time of both.
  const { DWCP_TEST_COSTS: _, ...inherited } = process.env;
  const env = { ...inherited, [INSIDE]: 'yes', PATH: `${process.env['PATH']}:/usr/sbin:/sbin` };
  // In a session of its own, the script outlives a signal to this process group, and cleans up.
  const { status, error } = spawnSync('setsid', command, { stdio: 'inherit', env });
  if (error !== undefined) throw error;
  return status ?? 1;
}
