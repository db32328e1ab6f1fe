/** Two simulated hosts with the model of libvirtd. Time passes only inside `until` and `settle`. */
import assert from 'node:assert/strict';
import { GuestLog } from '../../sim/hypervisor/guest-log.ts';
import { HostGuests } from '../../sim/hypervisor/host-guests.ts';
import { SimConnection } from '../../sim/hypervisor/libvirt/connection.ts';
import { domainXml } from '../../sim/hypervisor/libvirt/definition.ts';
import { LibvirtMachine } from '../../sim/hypervisor/libvirt/host.ts';
import { Channel } from '../../sim/hypervisor/qemu/stream.ts';
import { type LocalEnd, LocalSockets } from '../../sim/transport/bulk/local-socket.ts';
import { calmPlan } from '../../sim/world/fault-plan.ts';
import { World } from '../../sim/world/world.ts';
import type { Fixture, Host, Stream } from './fixture.ts';

const WITHIN_US = 60_000_000;
const SETTLE_US = 500_000;
const STREAM = '/run/stream';

export function modelledHosts(): {
  world: World;
  source: LibvirtMachine;
  destination: LibvirtMachine;
} {
  const world = new World({ seed: 1, plan: calmPlan, hosts: ['a', 'b'], clients: [] });
  const guestWorld = {
    log: new GuestLog(),
    nextInstance: 1,
    operationUs: () => 2_000,
    hashes: () => new Uint8Array(0),
    held: () => {},
    missing: () => {},
  };
  const machineAt = (index: number): LibvirtMachine => {
    const host = world.hostAt(index);
    return new LibvirtMachine(new HostGuests(host, guestWorld, new LocalSockets(host)));
  };
  return { world, source: machineAt(0), destination: machineAt(1) };
}

export function modelFixture(): Fixture {
  const { world, source, destination } = modelledHosts();
  const uuid = '00000000-0000-4000-8000-000000000001';
  return {
    source: hostOf(source),
    destination: hostOf(destination),
    xml: async (name) => domainXml({ name, uuid, pageCount: 24 }),
    openStream: async () => streamBetween(source.guests.sockets, destination.guests.sockets),
    until: async (holds, complaint) => {
      if (!holds()) world.run(world.nowUs + WITHIN_US, holds);
      assert.equal(world.violation, null);
      assert.ok(holds(), complaint);
    },
    settle: async () => world.run(world.nowUs + SETTLE_US),
  };
}

function hostOf({ daemon, keepers }: LibvirtMachine): Host {
  return {
    connect: async () => new SimConnection(daemon, keepers),
    restartDaemon: async () => {
      daemon.kill();
      const { world } = daemon.guests.host;
      world.run(world.nowUs + SETTLE_US);
      daemon.restart();
    },
    hasQemu: (name) => Boolean(daemon.domain(name)?.qemu),
    signalQemu: (name, signal) => {
      const method = ({ SIGSTOP: 'freeze', SIGCONT: 'thaw', SIGKILL: 'kill' } as const)[signal];
      daemon.domain(name)?.qemu?.[method]();
    },
    killKeepers: async () => keepers.killAll(),
  };
}

function streamBetween(source: LocalSockets, destination: LocalSockets): Stream {
  const ends: LocalEnd[] = [];
  let isAnswered = true;
  source.listen(STREAM, 'agent', (near) => {
    const far = destination.connect(STREAM, 'agent') ?? assert.fail('no QEMU listens');
    const onward = new Channel(far);
    ends.push(near, far);
    near.subscribe(() => near.unreadBytes > 0 && onward.write(near.read(near.unreadBytes)));
    far.subscribe(() => {
      onward.flush();
      if (isAnswered && far.unreadBytes > 0) near.write(far.read(far.unreadBytes));
    });
  });
  return {
    path: STREAM,
    dropAnswers: () => {
      isAnswered = false;
    },
    cut: () => {
      for (const end of ends) end.close();
    },
  };
}
