/**
 * The taps of one QEMU that dwcp starts. The agent opens them and QEMU inherits their descriptors,
 * so QEMU needs no privilege and runs no script.
 */

import {
  INTERFACE_NAME_PATTERN,
  QUEUES_MAX,
  type TapAttachment,
} from '../../../ports/qemu/taps.ts';
import { DEFAULT_NETWORK, type NetworkSettings } from '../../../ports/vmm/host.ts';
import type { InterfaceNeed } from '../../../ports/vmm/needs.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import { ANNOUNCE_SELF_ARGUMENTS } from '../../../protocols/vmm/settings.ts';
import { DwcpError } from '../../../util/errors.ts';
import type { ProcessIdentity } from '../../process/control.ts';
import { type OptionSettings, readCommandLine, writeCommandLine } from '../../vmm/command-line.ts';
import {
  linkInfoDataOf,
  linkKindOf,
  readLinks,
  readVlans,
  runIproute,
} from '../../vmm/host/iproute.ts';
import { unconnectedAttachment } from './attachment.ts';
import { commandsOnVmArrival, configureInterface } from './configure.ts';
import { type OpenedTapQueues, TapDeviceOpener } from './devices.ts';
import { NetworkHook } from './hook.ts';
import { devicesOpenInQemus, macvtapDeviceNumber } from './open-interfaces.ts';
import { checkNonTapBackendsAllowed } from './other-backends.ts';
import { PendingCommands } from './pending-commands.ts';
import { type HostNetwork, incompatibleNetworkError, planTap, type TapPlan } from './plan.ts';
import { onceIncomingVmLoaded } from './recovered-arrival.ts';
import { rewriteTaps, tapOptions, withDescriptors } from './tap-options.ts';

export interface NetworkDependencies {
  readonly dataDir: string;
  readonly network?: Partial<NetworkSettings> | undefined;
  readonly vm: string;
  readonly attachments: readonly TapAttachment[];
  /** Told what will differ from the source. */
  readonly warnings?: { warn(text: string): void };
  /** A dry run, whose QEMU gets nameless taps that stay down. */
  readonly isDryRun?: boolean | undefined;
}

/** QEMU's arguments, and the descriptors that it inherits from number 3 on. */
export interface ArgsAndDescriptors {
  readonly args: readonly string[];
  readonly descriptors: readonly number[];
}

interface PlannedTap extends TapPlan {
  readonly settings: OptionSettings;
  readonly queues: number;
  readonly hook: NetworkHook | null;
}

interface OpenTap extends PlannedTap {
  readonly name: string;
}

const FIRST_INHERITED_FD = 3;

export class VmNetworks {
  readonly #dependencies: NetworkDependencies;
  readonly #settings: NetworkSettings;
  readonly #pendingCommands: PendingCommands;
  readonly #pendingCommandsKey = PendingCommands.newKey();
  /** The taps of the latest `launch`, which may be tried again. */
  #taps: OpenTap[] = [];
  #arrivalCommandsPromise: Promise<void> | null = null;

  constructor(dependencies: NetworkDependencies) {
    const { allow = DEFAULT_NETWORK.allow, hook = DEFAULT_NETWORK.hook } =
      dependencies.network ?? {};
    this.#dependencies = dependencies;
    this.#settings = { allow, hook };
    this.#pendingCommands = PendingCommands.of(dependencies.dataDir);
  }

  /**
   * Opens the taps that `given.args` name, still unconnected, and has `start` launch QEMU with
   * them. Rejects with `ERR_DWCP_INCOMPATIBLE` before any change if this host cannot connect them.
   */
  async launch<T extends { readonly process: ProcessIdentity }>(
    argsAndFds: ArgsAndDescriptors,
    start: (argsAndFds: ArgsAndDescriptors) => Promise<T>,
  ): Promise<T> {
    const planned = await this.#planTaps(argsAndFds.args);
    if (planned.length === 0) return start(argsAndFds);
    const devices = new TapDeviceOpener();
    this.#taps = [];
    try {
      const started = await start(await this.#open(planned, argsAndFds, devices));
      this.#pendingCommands.cleanUpOnProcessExit(this.#pendingCommandsKey, started.process);
      return started;
    } catch (error) {
      await this.#pendingCommands.end(this.#pendingCommandsKey);
      throw error;
    } finally {
      devices.close();
    }
  }

  /** Rejects as `launch` would, and opens nothing. */
  async check(args: readonly string[]): Promise<void> {
    await this.#planTaps(args);
  }

  /** What the connected taps depend on. */
  get needs(): readonly InterfaceNeed[] {
    return this.#taps.flatMap(({ name: tap, attachment: { bridge, macvtap } }): InterfaceNeed[] => {
      if (bridge !== null) return [{ kind: 'bridge', name: bridge.name, tap }];
      return [{ kind: 'interface', name: macvtap?.parent ?? tap, tap }];
    });
  }

  /** As `launch`, for a VM that boots here. Its guest speaks at once, so the taps are connected first. */
  boot<T extends { readonly process: ProcessIdentity }>(
    argsAndFds: ArgsAndDescriptors,
    start: (argsAndFds: ArgsAndDescriptors) => Promise<T>,
  ): Promise<T> {
    return this.launch(argsAndFds, async (argsAndFds) => {
      await this.connect();
      await this.#pendingCommands
        .runArrivalCommands(this.#pendingCommandsKey)
        .catch((cause: Error) => {
          throw new DwcpError('ERR_DWCP_INCOMPATIBLE', cause.message, {
            hint: "Check this host's network, and the program that network.hook names.",
            cause,
          });
        });
      return start(argsAndFds);
    });
  }

  /** Connects the taps, except for what would draw the VM's traffic here. After a failure, kill QEMU. */
  async connect(): Promise<void> {
    if (this.#dependencies.isDryRun) return;
    for (const { name, attachment, hook } of this.#taps) {
      await configureInterface(name, attachment);
      await hook?.run('up', name);
    }
  }

  /** Does the rest as soon as QEMU has loaded the incoming VM. */
  connectOnceLoaded(qemu: QemuProcess): void {
    if (this.#taps.length > 0)
      onceIncomingVmLoaded(qemu, () => void this.#runArrivalCommands(qemu));
  }

  /**
   * Call it once QEMU has loaded the incoming VM. Calls `done` when the operator's hook has ended,
   * so that the migration's result can tell of its failure. Without a hook, it does so at once.
   */
  awaitArrivalHook(qemu: QemuProcess, done: () => void): void {
    if (this.#taps.every(({ hook }) => hook === null)) done();
    else void this.#runArrivalCommands(qemu).then(done);
  }

  /** Never rejects: in post-copy the VM already runs here, and failing its migration would end it. */
  #runArrivalCommands(qemu: QemuProcess): Promise<void> {
    this.#arrivalCommandsPromise ??= this.#pendingCommands
      .runArrivalCommands(this.#pendingCommandsKey)
      .then(
        (hasRunCommands) => {
          // QEMU's first announcement may have found the path still closed.
          if (hasRunCommands) qemu.execute('announce-self', ANNOUNCE_SELF_ARGUMENTS, () => {});
        },
        ({ message }: Error) => {
          this.#pendingCommands.warn(`"${this.#dependencies.vm}": ${message}`);
          this.#dependencies.warnings?.warn(message);
        },
      );
    return this.#arrivalCommandsPromise;
  }

  async #planTaps(args: readonly string[]): Promise<readonly PlannedTap[]> {
    const { vm, attachments } = this.#dependencies;
    const { allow, hook } = this.#settings;
    const options = readCommandLine(args);
    checkNonTapBackendsAllowed(options, allow);
    const taps = tapOptions(options);
    if (taps.length === 0) return [];
    await this.#pendingCommands.cleanUpExitedQemus();
    const links = await readLinks();
    const hasMacvtaps = links.some((link) => linkKindOf(link) === 'macvtap');
    const wantsMacvtap = attachments.some((each) => each.macvtap !== null);
    const openDevices = hasMacvtaps && wantsMacvtap ? await devicesOpenInQemus() : new Set();
    const host: HostNetwork = {
      links,
      vlans: await readVlans(links),
      allow,
      isMacvtapOpen: ({ ifname, ifindex }) => openDevices.has(macvtapDeviceNumber(ifname, ifindex)),
    };
    const planned: PlannedTap[] = [];
    for (const { id, settings } of taps) {
      const wantedAttachment =
        attachments.find((each) => each.id === id) ?? unconnectedAttachment(id);
      const queues = wantedAttachment.queues ?? Number(settings.get('queues') ?? 1);
      const ifname = settings.get('ifname') || null;
      const isValid = Number.isInteger(queues) && queues >= 1 && queues <= QUEUES_MAX;
      if (
        !isValid ||
        (ifname !== null && !INTERFACE_NAME_PATTERN.test(ifname.replace('%d', '0')))
      ) {
        throw incompatibleNetworkError(
          id,
          'has an invalid ifname= or queues=',
          "Correct the VM's arguments.",
        );
      }
      const plan = planTap(wantedAttachment, ifname, host);
      for (const warning of plan.warnings) this.#dependencies.warnings?.warn(warning);
      planned.push({
        ...plan,
        settings,
        queues,
        hook: await NetworkHook.of(hook, vm, plan.attachment, links),
      });
    }
    return planned;
  }

  async #open(
    planned: readonly PlannedTap[],
    argsAndFds: ArgsAndDescriptors,
    devices: TapDeviceOpener,
  ): Promise<ArgsAndDescriptors> {
    const descriptors = [...argsAndFds.descriptors];
    const addInheritedFd = (fd: number): number => FIRST_INHERITED_FD + descriptors.push(fd) - 1;
    const rewritten: OptionSettings[] = [];
    for (const tap of planned) {
      const { attachment, settings, hook } = tap;
      const { name, queues } = await this.#openInterface(tap, devices).catch((cause: Error) => {
        if (cause instanceof DwcpError) throw cause;
        const hint = 'The agent needs /dev/net/tun and permission to create interfaces.';
        throw incompatibleNetworkError(
          attachment.id,
          `cannot be opened at the destination: ${cause.message}`,
          hint,
        );
      });
      const vhost = settings.isOn('vhost') ? devices.vhost(queues.length) : [];
      const inheritedFds = { queues: queues.map(addInheritedFd), vhost: vhost.map(addInheritedFd) };
      rewritten.push(withDescriptors(settings, inheritedFds));
      this.#taps.push({ ...tap, name });
      if (this.#dependencies.isDryRun) continue;
      this.#pendingCommands.add(this.#pendingCommandsKey, {
        onArrival: commandsOnVmArrival(name, attachment),
      });
      if (hook === null) continue;
      const [onArrival, onEnd] = [[hook.command('arrived', name)], [hook.command('down', name)]];
      this.#pendingCommands.add(this.#pendingCommandsKey, { onArrival, onEnd });
    }
    const options = rewriteTaps(
      readCommandLine(argsAndFds.args),
      () => rewritten.shift() as OptionSettings,
    );
    return { args: writeCommandLine(options), descriptors };
  }

  async #openInterface(tap: PlannedTap, devices: TapDeviceOpener): Promise<OpenedTapQueues> {
    const { attachment, existing, settings, queues } = tap;
    const { macvtap, address } = attachment;
    const request = {
      name: attachment.name ?? 'tap%d',
      queues,
      isMultiqueue:
        queues > 1 || (existing !== null && linkInfoDataOf(existing, 'multi_queue') === true),
      hasVnetHeader:
        settings.withDottedKeys().get('vnet_hdr') === null || settings.isOn('vnet_hdr'),
    };
    if (this.#dependencies.isDryRun) {
      // An agent that is not root can open only the taps that were prepared for it.
      const mayCreateTap = existing === null || macvtap !== null || process.getuid?.() === 0;
      return devices.tap(mayCreateTap ? { ...request, name: 'dwcp-trial%d' } : request);
    }
    if (macvtap === null) return devices.tap(request);
    if (existing !== null) return devices.openMacvtap(existing.ifname, queues);
    // Unlike a tap, a macvtap outlives its descriptors. No other interface ever gets this name.
    const name = `dwcp${PendingCommands.newKey()}`;
    this.#pendingCommands.add(this.#pendingCommandsKey, {
      onEnd: [{ argv: ['ip', 'link', 'delete', 'dev', name] }],
    });
    await runIproute(
      ...['ip', 'link', 'add', 'link', macvtap.parent, 'name', name],
      ...(address === null ? [] : ['address', address]),
      ...['type', 'macvtap', 'mode', macvtap.mode],
    );
    return devices.openMacvtap(name, queues);
  }
}
