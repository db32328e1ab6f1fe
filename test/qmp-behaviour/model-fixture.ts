/** Modelled QEMUs on one simulated host. Time passes only inside `until`. */
import assert from 'node:assert/strict';
import { SimRamFile } from '../../sim/hypervisor/direct/ram-file.ts';
import { storageOf } from '../../sim/hypervisor/disk/storage.ts';
import { GuestLog } from '../../sim/hypervisor/guest-log.ts';
import { HostGuests } from '../../sim/hypervisor/host-guests.ts';
import type { AllowsFault } from '../../sim/hypervisor/qemu/faults.ts';
import { SimQemuProcess } from '../../sim/hypervisor/qemu/process.ts';
import type { SimQemu } from '../../sim/hypervisor/qemu/qemu.ts';
import { Channel } from '../../sim/hypervisor/qemu/stream.ts';
import { type LocalEnd, LocalSockets } from '../../sim/transport/bulk/local-socket.ts';
import { calmPlan } from '../../sim/world/fault-plan.ts';
import { World } from '../../sim/world/world.ts';
import type { QemuProcess } from '../../src/ports/vmm/process.ts';
import type { Fixture, LaunchOptions, Socket } from './fixture.ts';

const PAGES = 64;
const DISK = '/shared/disk';
const WITHIN_US = 60_000_000;

export class ModelFixture implements Fixture {
  readonly world: World;
  readonly guests: HostGuests;
  /** In the order of their launch. */
  readonly qemus: SimQemu[] = [];
  readonly #ram = new SimRamFile(PAGES);
  #paths = 0;

  /** Each allowed fault is injected at buggify's maximum probability. */
  constructor(allowsQemuFault?: AllowsFault) {
    const buggify = { sitePermyriad: 10_000, firePermyriad: 10_000, disabled: [] };
    this.world = new World({
      seed: 1,
      plan: { ...calmPlan, buggify },
      hosts: ['host'],
      clients: [],
    });
    const host = this.world.hostAt(0);
    const guestWorld = {
      log: new GuestLog(),
      nextInstance: 1,
      operationUs: () => 2_000,
      hashes: () => new Uint8Array(0),
      held: () => {},
      missing: () => {},
      ...(allowsQemuFault === undefined ? {} : { allowsQemuFault }),
    };
    this.guests = new HostGuests(host, guestWorld, new LocalSockets(host));
    storageOf(host).install(DISK, 4);
  }

  async launch(options: LaunchOptions): Promise<() => QemuProcess> {
    const { isIncoming = false, ignoresPowerButton = false, outlivesShutdown = false } = options;
    const ram = options.hasSharedRam ? this.#ram : null;
    const diskFiles = options.hasDisk ? [DISK] : [];
    const qemu = this.guests.startQemu({
      vm: 'vm',
      pageCount: PAGES,
      epoch: 1,
      ram,
      diskFiles,
      isIncoming,
    });
    qemu.ignoresPowerButton = ignoresPowerButton;
    qemu.outlivesShutdown = outlivesShutdown;
    if (!isIncoming) qemu.fill();
    this.qemus.push(qemu);
    return () => new SimQemuProcess(this.guests, qemu);
  }

  newPath(): string {
    this.#paths += 1;
    return `/run/socket-${this.#paths}`;
  }

  async listen(path: string, accept: (socket: Socket) => void): Promise<void> {
    this.guests.sockets.listen(path, 'agent', (end) => accept(socketOver(end)));
  }

  connect(path: string): Socket {
    const end = this.guests.sockets.connect(path, 'agent');
    assert.ok(end !== null, `nobody listens at ${path}`);
    return socketOver(end);
  }

  async until(holds: () => boolean, complaint: string): Promise<void> {
    const { world } = this;
    if (!holds()) world.run(world.nowUs + WITHIN_US, holds);
    assert.equal(world.violation, null);
    assert.ok(holds(), complaint);
  }
}

function socketOver(end: LocalEnd): Socket {
  const channel = new Channel(end);
  return {
    write: (bytes) => channel.write(bytes),
    onData: (listener) =>
      end.subscribe(() => {
        channel.flush();
        if (end.unreadBytes > 0) listener(end.read(end.unreadBytes));
      }),
    close: () => end.close(),
  };
}
