/** Starts the VMs of `simulateCluster`. Each is a small memory guest that stands for its declared size. */
import type { SpawnedNode } from '../../src/actors/assembly/spawn.ts';
import type { DomainHandle } from '../../src/ports/domains.ts';
import type { Guest, GuestHandle } from '../../src/ports/hypervisor.ts';
import type { VmHostServices } from '../../src/ports/vms.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { toPromise } from '../../src/util/promised.ts';
import type { SimAgents } from '../agents/agents.ts';
import { bootGuest } from '../agents/boot-guest.ts';
import { NO_VM_PORTS } from '../agents/no-vm-ports.ts';
import type { SimHost } from '../world/world.ts';

const PAGE_COUNT = 16;
const REAL_BYTES = PAGE_COUNT * PAGE_BYTES;
const FENCING_US = 500_000;
const UNRECORDED = 'its agent ended before it had recorded it';

export class ClusterGuests {
  readonly #agents: SimAgents;
  readonly #initial: Readonly<Record<string, readonly string[]>>;

  constructor(agents: SimAgents, initial: Readonly<Record<string, readonly string[]>>) {
    this.#agents = agents;
    this.#initial = initial;
  }

  /** Call it for every new node. A host's first node starts the initial VMs. */
  started(host: SimHost, node: SpawnedNode): void {
    this.#trackGuestRecords(node);
    if (host.incarnation > 1) return;
    for (const name of this.#initial[host.name] ?? []) {
      const open = (done: Completion<Guest>): void => this.#boot(host, name, REAL_BYTES, done);
      node.adoption.adopt({ name, open }, () => {});
    }
  }

  /** A node lists a VM that it is starting before the record is on disk, and that write may fail. */
  #trackGuestRecords({ view, adoption }: SpawnedNode): void {
    const starting = new Set<string>();
    const recorded = (vm: string): void => {
      const history = this.#agents.log.vm(vm);
      if (history.lostBecause === UNRECORDED) history.lostBecause = null;
    };
    view.events$.subscribe((event) => {
      if (event.type !== 'guest' || event.status === null) return;
      if (!starting.has(event.guest)) recorded(event.guest);
    });
    const adopt = adoption.adopt.bind(adoption);
    adoption.adopt = (adoptee, done) => {
      starting.add(adoptee.name);
      return adopt(adoptee, (outcome) => {
        starting.delete(adoptee.name);
        if (outcome.ok) recorded(adoptee.name);
        done(outcome);
      });
    };
  }

  /** Describes an initial VM that does not run, or that some host does not know yet. */
  notYetRunning(): string | null {
    const { world } = this.#agents;
    for (const [owner, names] of Object.entries(this.#initial)) {
      const { view } = this.#agents.node(world.hostNamed(owner)) ?? {};
      const isKnown = (name: string): boolean =>
        world.hosts.every((host) => this.#agents.node(host)?.ownership.get(name)?.owner === owner);
      const late = names.find(
        (name) => view?.guests.get(name)?.state !== 'running' || !isKnown(name),
      );
      if (late !== undefined) return `${late} was not yet running on ${owner}`;
    }
    return null;
  }

  /** The handle that `node.adopt` uses in place of the embedder's. */
  substitute(host: SimHost, handle: GuestHandle | DomainHandle): GuestHandle {
    const { name } = handle;
    const check = (): void => {
      if ('domain' in handle || handle.kind !== 'memory') throw unsupported(name);
      handle.check?.();
    };
    const { memoryBytes = REAL_BYTES } = 'domain' in handle ? {} : handle;
    const open = (): Promise<Guest> =>
      toPromise((done) => this.#boot(host, name, memoryBytes, done));
    return { kind: 'memory', name, check, open };
  }

  vmPorts(host: SimHost, powerCycle: (target: SimHost) => void): VmHostServices {
    return {
      ...NO_VM_PORTS,
      bootId: String(this.#agents.powerLosses.get(host) ?? 0),
      fence: (target, done) => {
        const command = host.after(FENCING_US, 'fencing', () => {
          powerCycle(host.world.hostNamed(target));
          done(succeeded(undefined));
        });
        return () => {
          if (command.cancelled || command.atUs <= host.world.nowUs) return;
          command.cancelled = true;
          const error = new DwcpError('ERR_DWCP_FENCING', 'the fencing command was killed');
          host.after(0, 'fencing', () => done(failed(error)));
        };
      },
      check: (vm, { kind }) => (kind === 'memory' ? null : unsupported(vm)),
      open: (vm, spec, done) =>
        spec.kind === 'memory'
          ? this.#boot(host, vm, spec.memoryBytes, done)
          : done(failed(unsupported(vm))),
    };
  }

  #boot(host: SimHost, vm: string, declaredBytes: number, done: Completion<Guest>): void {
    const { log, declaredBytesByVm } = this.#agents;
    const guests = this.#agents.guests(host);
    guests.afterStart(() => {
      const epoch = this.#agents.node(host)?.ownership.get(vm)?.epoch ?? 0;
      declaredBytesByVm.set(vm, declaredBytes);
      log.restarts(vm);
      // A restarted agent kills any guest that has no record yet.
      log.vm(vm).lostBecause = UNRECORDED;
      bootGuest(guests, { kind: 'memory', vm, pageCount: PAGE_COUNT, epoch }, done);
    });
  }
}

function unsupported(vm: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    `cannot run "${vm}": a simulated node has no QEMU or libvirt`,
    {
      hint: 'Use a memory guest in the simulation.',
    },
  );
}
