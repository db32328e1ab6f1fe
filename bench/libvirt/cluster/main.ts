/** `npm run lab:hosts`: a shell or one command beside a lab, which ends with it. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { Command, Option } from 'commander';
import { EXCHANGE } from './host.ts';
import { type LibvirtCluster, withLibvirtCluster } from './lab.ts';
import { makeImage } from './virt-install.ts';

const list = (text: string): string[] => text.split(',');
const command = new Command('npm run lab:hosts --')
  .argument('[command...]', 'runs on this machine, where "on HOST COMMAND..." reaches a host')
  .option('--hosts <names>', 'separated by commas (default: a,b,c)', list)
  .option('--release <12|13>', 'the release of Debian (default: 13)', Number)
  .addOption(new Option('--dwcp <how>', 'what to install').choices(['package', 'checkout', 'none']))
  .option('--no-agents', 'run neither "dwcp init" nor "dwcp join"')
  .option('--emulated <names>', "the hosts that boot Debian's kernel, with AppArmor", list)
  .option('--no-nfs', 'libvirt does not recognise the shared storage as such')
  .passThroughOptions()
  .parse();

console.error('booting the hosts');
process.exitCode = await withLibvirtCluster(command.opts(), runBeside);

async function runBeside(lab: LibvirtCluster): Promise<number> {
  const first = lab.host(lab.hosts[0]?.name ?? '');
  await makeImage(first, `${lab.shared}/guest.qcow2`);
  const cases = lab.hosts.map((host) => `${host.name}) exec ${shellLine(host.prefix)} "$@" ;;`);
  const script = `#!/bin/bash
    host=$1; shift; (($#)) || set -- bash -i
    case $host in ${cases.join('\n')} esac
    echo "the lab has no host $host" >&2; exit 2`;
  first.write(`${EXCHANGE}/on`, script, 0o755);
  console.error(
    `Try "on ${first.name} virsh list". ${lab.shared}/guest.qcow2 is a bootable image.`,
  );
  const [program = 'bash', ...args] = command.args;
  const env = { ...process.env, PATH: `${EXCHANGE}:${process.env['PATH']}` };
  const [status] = await once(spawn(program, args, { stdio: 'inherit', env }), 'exit');
  return status ?? 1;
}

function shellLine(args: readonly string[]): string {
  return args.map((arg) => `'${arg.replaceAll("'", `'\\''`)}'`).join(' ');
}
