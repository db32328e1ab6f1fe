/** `dwcp demo`: runs a complete migration on one machine, with nothing to install or configure. */
import { type Command, Option } from 'commander';
import { MIGRATE_OPTIONS } from '../../actors/options/migrate-options.ts';
import { NODE_DEFAULTS } from '../../api.ts';
import type { DemoCommandOptions } from '../demo/options.ts';
import { flagOf } from '../migrate-flags.ts';
import { addCommand } from '../output.ts';

export function addDemoCommand(program: Command): void {
  addCommand(
    program,
    'demo',
    'start three agents on this machine and live-migrate a VM between two of them',
    'dwcp demo --size 512MiB --dirty-rate 200MiB/s',
  )
    .option(
      '--guest <kind>',
      'memory (the built-in test VM), qemu (Linux; downloads QEMU and a kernel) or libvirt (the same as a domain; needs root)',
      'memory',
    )
    .addOption(
      new Option(
        '--accel <kind>',
        'qemu: the accelerator; the default, auto, uses KVM where it works',
      ).choices(['kvm', 'tcg', 'auto']),
    )
    .option(
      '--size <bytes>',
      'memory of the VM (default: 128MiB; 256MiB with qemu, libvirt or internet)',
    )
    .option(
      '--dirty-rate <rate>',
      'rate of memory writes (default: 100MiB/s; qemu and libvirt 16MiB/s; internet 512KiB/s)',
    )
    .option(
      '--mode <mode>',
      'link mode: datacenter, hybrid or internet (as root, over an emulated 100 Mbit/s WAN)',
      'datacenter',
    )
    .addOption(flagOf(MIGRATE_OPTIONS.profile))
    .addOption(flagOf(MIGRATE_OPTIONS.allowPostcopy))
    .option('--disk', 'qemu, libvirt: give the VM a local disk and migrate that too')
    .addOption(
      new Option('--transport <kind>', 'transport for memory')
        .choices(['auto', 'tcp', 'rdma'])
        .default('auto'),
    )
    .option('--require-transport', 'with --transport rdma: fail instead of falling back to TCP')
    .option(
      '--election-ms <ms>',
      'election timeout in milliseconds; raise it on a slow machine',
      `${NODE_DEFAULTS.electionMs}`,
    )
    .addOption(
      new Option(
        '--trust <whom>',
        'none: run four hosts under PBFT, one of which lies and is detected',
      )
        .choices(['all', 'none'])
        .default('all'),
    )
    .addOption(
      new Option('--page [seconds]', 'keep migrating VMs, and print a link to the web UI')
        .preset('300')
        .conflicts([
          'guest',
          'accel',
          'size',
          'dirtyRate',
          'mode',
          'profile',
          'disk',
          'transport',
          'trust',
        ]),
    )
    .addOption(
      new Option('--inside <wan>', 'internal: the network namespaces to run in').hideHelp(),
    )
    .action(async (options: DemoCommandOptions) => {
      if (options.page) return (await import('../demo/web-ui-demo.ts')).runWebUiDemo(options);
      const { runDemoCommand } = await import('../demo/command.ts');
      await runDemoCommand(options);
    });
}
