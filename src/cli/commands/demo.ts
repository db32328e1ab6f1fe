/** `dwcp demo`: the main job on one machine, with nothing to install or configure. */
import { type Command, Option } from 'commander';
import { NODE_DEFAULTS } from '../../api.ts';
import { addCommand, type JsonOption } from '../output.ts';
import { postcopyOption, profileOption } from './migrate.ts';

export interface DemoCommandOptions extends JsonOption {
  readonly guest: string;
  readonly accel?: 'kvm' | 'tcg' | 'auto';
  readonly size?: string;
  readonly dirtyRate?: string;
  readonly mode: string;
  readonly profile?: string;
  readonly allowPostcopy?: boolean;
  readonly disk?: boolean;
  readonly inside?: string;
  readonly transport: string;
  readonly requireTransport?: boolean;
  readonly electionMs: string;
  readonly trust: string;
  readonly page?: string;
}

export function addDemoCommand(program: Command): void {
  addCommand(
    program,
    'demo',
    'three agents on this machine, and a live guest moved from a to b',
    'dwcp demo --size 512MiB --dirty-rate 200MiB/s',
  )
    .option('--guest <kind>', 'memory (embedded) or qemu (a Linux VM)', 'memory')
    .addOption(
      new Option(
        '--accel <kind>',
        'qemu: the accelerator; the default, auto, takes KVM where it works',
      ).choices(['kvm', 'tcg', 'auto']),
    )
    .option('--size <bytes>', "the guest's memory; default 128MiB, qemu or internet 256MiB")
    .option(
      '--dirty-rate <rate>',
      'how fast the guest writes to distinct pages; default 100MiB/s, qemu 16MiB/s, internet 512KiB/s',
    )
    .option(
      '--mode <mode>',
      'of the links: datacenter, hybrid, or internet: as root over a WAN of 100 Mbit/s between network namespaces',
      'datacenter',
    )
    .addOption(profileOption())
    .addOption(postcopyOption())
    .option('--disk', 'qemu: the VM has a disk on its host, which moves along')
    .addOption(
      new Option('--transport <kind>', 'what carries the memory')
        .choices(['auto', 'tcp', 'rdma'])
        .default('auto'),
    )
    .option('--require-transport', 'with --transport rdma: fail instead of falling back to TCP')
    .option(
      '--election-ms <ms>',
      'how long an agent hears nothing of its leader before it stands; more on a slow machine',
      `${NODE_DEFAULTS.electionMs}`,
    )
    .addOption(
      new Option('--trust <whom>', 'none: four hosts, one of which lies and is found out')
        .choices(['all', 'none'])
        .default('all'),
    )
    .addOption(
      new Option('--page [seconds]', 'move guests for a while, and print a link to the web page')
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
    .addOption(new Option('--inside <wan>', 'on which hosts to run').hideHelp())
    .action(async (options: DemoCommandOptions) => {
      if (options.page) return (await import('../demo/page-demo.ts')).pageDemo(options);
      const { demo } = await import('../demo/command.ts');
      await demo(options);
    });
}
