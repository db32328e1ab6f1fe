/**
 * A "life" is one VM's run from first start to end, on real hosts. A seed decides what its operator
 * does, where it migrates, and which faults occur. After each step, exactly one host must have the
 * VM, it must match its model and have all its features, and no write may be lost.
 */
import { closeSync, existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { readTextOrEmpty } from '../../src/hypervisors/process/find.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import { testQemu } from '../disks/images.ts';
import { Draw } from '../integration/faults/draw.ts';
import { assertNoDifference } from '../util/no-difference.ts';
import { until } from '../util/until.ts';
import { ACTS, type Act, type Files } from './acts.ts';
import { Features } from './features/features.ts';
import { type Host, type Hosts, SLOWLY } from './hosts.ts';
import { differenceOf, type VmModel } from './model.ts';
import { inspectVm, processesOf, processMarker, type Seen, withMonitor, withSocket } from './vm.ts';

const STEPS = 8;
const OVERLAYS_MAX = 4;
/** The guest needs less than 1 MiB. */
const MEMORY = '8M';
/** The interval at which the guest's counter advances. */
const COUNT_MS = 40;
/** Slow enough that something can happen in the middle of a migration. */
const SLOW_BYTES_PER_SEC = 150_000;

export class VmLifecycle {
  readonly name: string;
  /** A record of the steps taken, for diagnosing a failure. */
  readonly story: string[] = [];
  readonly #hosts: Hosts;
  readonly #draw: Draw;
  readonly #files: Files;
  readonly #features: Features;
  /** The disks on shared storage. */
  readonly #disks: string[];
  /** The monitor of a VM that was started by hand. Its path stays the same on every host. */
  #monitor: string | null = null;
  #host: Host;
  #model: VmModel;
  /** The states that the VM may be in after an action that raced with a migration. */
  #doubts: readonly VmModel[] = [];
  #count = 0;

  constructor(seed: number, hosts: Hosts) {
    this.name = `life${seed}`;
    this.#hosts = hosts;
    this.#draw = new Draw(seed);
    const disk = hosts.image(`${this.name}.raw`);
    const overlays = Array.from({ length: OVERLAYS_MAX }, (_, n) => `${disk}.${n}`);
    this.#disks = [disk, ...overlays];
    this.#files = { discs: hosts.discs, nextOverlay: () => overlays.shift() ?? null };
    this.#host = this.#pick(hosts.all);
    this.#model = { status: 'running', devices: ['usb'], disc: null, disk };
    this.#features = new Features({ name: this.name, seed, hosts, home: this.#host });
  }

  async live(): Promise<void> {
    const isHeld = this.#draw.below(4) === 0;
    await this.#start(isHeld);
    for (let step = 0; step < STEPS; step += 1) {
      await this.#step();
      await this.#check();
    }
    await this.#end();
  }

  async #start(isHeld: boolean): Promise<void> {
    const features = this.#features;
    this.#tell(`starts on ${this.#host.id} with ${features.names.join('; ') || 'no feature'}`);
    await features.equip();
    this.#disks.push(...features.sharedDisks);
    this.#model = { ...this.#model, devices: [...this.#model.devices, ...features.devices].sort() };
    const how =
      features.descriptors.length > 0 ? await this.#startByHand() : { args: this.#arguments() };
    const options = { ...how, sharedDisks: this.#disks };
    await this.#hosts.undisturbed(() => this.#host.client.startGuest('qemu', this.name, options));
    await this.#withMonitor((qmp) => features.tune(qmp));
    if (!isHeld) return;
    const pause = ACTS.find(({ name }) => name === 'pause');
    if (pause !== undefined) await this.#act(pause);
  }

  async #startByHand(): Promise<{ readonly qmpPath: string }> {
    const { descriptors } = this.#features;
    this.#monitor = join(this.#hosts.shared, `${this.name}.qmp`);
    const { qmpPath } = await this.#host.machine.startQemu(
      testQemu(),
      this.#arguments(),
      descriptors,
    );
    for (const descriptor of descriptors) closeSync(descriptor);
    return { qmpPath };
  }

  #arguments(): readonly string[] {
    const monitor = this.#monitor ?? `@RUN@/${this.name}`;
    const disk = `if=ide,index=0,id=disk,format=raw,file=${this.#model.disk}`;
    return [
      ...[
        '-name',
        processMarker(this.name),
        '-machine',
        'pc,memory-backend=ram',
        '-m',
        `${MEMORY},slots=2,maxmem=1G`,
      ],
      ...['-object', `memory-backend-memfd,id=ram,size=${MEMORY},share=on`],
      ...['-accel', 'tcg,tb-size=8'],
      ...['-nodefaults', '-display', 'none', '-bios', this.#hosts.firmware, '-no-shutdown'],
      ...['-drive', disk, '-drive', 'if=ide,index=2,id=disc,media=cdrom'],
      ...['-device', 'qemu-xhci,id=usb'],
      ...['-chardev', `socket,id=op,path=${monitor},server=on,wait=off`],
      ...['-mon', 'chardev=op,mode=control'],
      ...this.#features.args,
    ];
  }

  async #step(): Promise<void> {
    const chance = this.#draw.below(20);
    if (chance < 8) return this.#migrate();
    if (chance === 8) return this.#restart(this.#pick(this.#hosts.all));
    if (chance === 9) return this.#takeOverAgain();
    await this.#act(this.#draw.shuffled(ACTS)[0] ?? assertNever());
  }

  async #act(act: Act): Promise<void> {
    const after = act.after(this.#model, this.#files);
    if (after === null) return;
    this.#tell(act.name);
    await this.#withMonitor((qmp) => act.perform(qmp, after));
    this.#model = after;
  }

  async #restart(host: Host): Promise<void> {
    this.#tell(`the agent of ${host.id} dies and comes back`);
    await this.#hosts.restart(host);
  }

  #takeOverAgain(): Promise<void> {
    this.#tell('is released and taken over again');
    return this.#hosts.undisturbed(() => this.#releaseAndAdopt());
  }

  async #releaseAndAdopt(): Promise<void> {
    const { client } = this.#host;
    const qmpPath = await this.#withMonitor(async (qmp) => {
      const chardevs = await qmp.ask<readonly { readonly filename: string }[]>('query-chardev');
      const own = chardevs.find(({ filename }) => filename.includes('/qmp,server'));
      return /unix:([^,]+)/.exec(own?.filename ?? '')?.[1] ?? '';
    });
    await client.releaseGuest(this.name);
    const isFree = async () => !(await client.status()).owners.some(({ vm }) => vm === this.name);
    await until(isFree, 'the name is free', SLOWLY);
    await client.startGuest('qemu', this.name, { qmpPath, sharedDisks: this.#disks });
  }

  async #migrate(): Promise<void> {
    const to = this.#pick(this.#hosts.all.filter((host) => host !== this.#host));
    const happenings = [null, null, 'act', 'cancel', 'restart'] as const;
    const happening = happenings[this.#draw.below(happenings.length)] ?? null;
    const act = this.#draw.shuffled(ACTS)[0] ?? assertNever();
    const victim = this.#pick([this.#host, to]);
    this.#tell(`moves to ${to.id}${happening === null ? '' : `, and meanwhile: ${happening}`}`);
    const { client } = this.#host;
    let meanwhile: Promise<unknown> | null = null;
    const happens = async (): Promise<unknown> => {
      if (happening === 'act') return this.#actInMidst(act);
      if (happening === 'restart') return this.#restart(victim);
      const [migration] = (await client.migrations()).filter(({ guest }) => guest === this.name);
      return migration === undefined ? null : client.cancel(migration.migrationId).catch(() => {});
    };
    const slowly = happening === null ? {} : { maxBandwidth: SLOW_BYTES_PER_SEC };
    const disks = this.#features.hasLocalDisk ? 'auto' : 'shared';
    const options = { to: to.id, maxDowntimeMs: 5_000, disks, ...slowly } as const;
    await this.#hosts.calm();
    const { restarts } = this.#hosts;
    const ending = await client
      .migrate(this.name, options, ({ phase }) => {
        if (phase === 'precopy' && happening !== null) meanwhile ??= happens();
      })
      .catch((cause: Error) => cause);
    await meanwhile;
    assertNoDifference(ending);
    const error = ending instanceof Error ? ending : null;
    if (error !== null) this.#tell(`did not move: ${error.message}`);
    const mayFail = happening !== null || this.#hosts.restarts > restarts;
    if (error !== null && !mayFail) throw error;
    await this.#settled();
  }

  /**
   * Performs an action during a migration. It may have no effect, because it can be refused or
   * arrive after the VM has been paused.
   */
  async #actInMidst(act: Act): Promise<void> {
    const before = this.#model;
    const after = act.after(before, this.#files);
    if (after === null || act.isUnsafeInMigration) return;
    this.#tell(`meanwhile: ${act.name}`);
    await this.#withMonitor((qmp) => act.perform(qmp, after)).catch((error) => {
      this.#tell(`which failed: ${(error as Error).message}`);
    });
    this.#doubts = [after, act.halfway?.(before) ?? before];
  }

  /** Adopts as the model whichever of the possible states the VM is really in. */
  #decide(seen: Seen): void {
    this.#model = this.#doubts.find((vm) => differenceOf(vm, seen) === null) ?? this.#model;
    this.#doubts = [];
  }

  /** Waits until no migration is running and exactly one host has the VM. */
  async #settled(): Promise<void> {
    await until(
      async () => {
        if (this.#hosts.all.some((host) => hasMigrationRecord(host, this.name))) return false;
        const asked = this.#hosts.all.map(({ client }) => client.guests().catch(() => null));
        const lists = await Promise.all(asked);
        // An agent is dead just now.
        if (lists.includes(null)) return false;
        const owners = this.#hosts.all.filter((_, index) => {
          return lists[index]?.some(({ name, migrationId }) => name === this.name && !migrationId);
        });
        const [owner] = owners;
        if (owner === undefined || owners.length > 1 || processesOf(this.name).length !== 1) {
          return false;
        }
        this.#host = owner;
        return true;
      },
      `one host has "${this.name}", and one process is it`,
      { ...SLOWLY, seen: () => this.#whereabouts() },
    );
  }

  async #whereabouts(): Promise<string> {
    const hosts = this.#hosts.all.map(async (host) => ({
      host: host.id,
      hasRecord: hasMigrationRecord(host, this.name),
      guests: (await host.client.guests()).filter(({ name }) => name === this.name),
      migrations: (await host.client.migrations()).filter(({ guest }) => guest === this.name),
    }));
    return JSON.stringify({ processes: processesOf(this.name), hosts: await Promise.all(hosts) });
  }

  async #check(): Promise<void> {
    await this.#settled();
    const seen = await this.#inspectVm();
    this.#decide(seen);
    const difference = differenceOf(this.#model, seen);
    if (difference !== null) throw new Error(`on ${this.#host.id} its ${difference}`);
    if (seen.count < this.#count) throw new Error(`${this.#count} writes were ${seen.count}`);
    this.#count = seen.count;
    const isRunning = this.#model.status === 'running';
    await this.#withMonitor((qmp) => this.#features.check(this.#host, qmp, isRunning));
    if (!isRunning) return;
    const counts = async () => (await this.#inspectVm()).count > seen.count;
    await until(counts, 'the running VM counts', { everyMs: COUNT_MS });
  }

  #inspectVm(): Promise<Seen> {
    return this.#withMonitor(inspectVm);
  }

  #withMonitor<T>(work: (qmp: Qmp) => Promise<T>): Promise<T> {
    if (this.#monitor !== null) return withSocket([this.#monitor], work);
    return withMonitor(this.#host.dataDir, this.name, work);
  }

  async #end(): Promise<void> {
    this.#tell('ends');
    await this.#withMonitor((qmp) => qmp.ask('quit')).catch(() => {});
    const isGone = async (): Promise<boolean> => {
      const status = await this.#host.client.status().catch(() => null);
      const isOwned = status?.owners.some(({ vm }) => vm === this.name) ?? true;
      return !isOwned && processesOf(this.name).length === 0;
    };
    await until(isGone, 'nobody has it any more', SLOWLY);
    await this.#features.areGone();
  }

  #pick(hosts: readonly Host[]): Host {
    return hosts[this.#draw.below(hosts.length)] ?? assertNever();
  }

  #tell(what: string): void {
    this.story.push(what);
  }
}

/** A restarted agent continues a recorded migration, but at first lists the guest without it. */
function hasMigrationRecord({ dataDir }: Host, vm: string): boolean {
  return ['waiting', 'outgoing'].some((kind) => {
    const directory = join(dataDir, kind);
    const names = existsSync(directory) ? readdirSync(directory) : [];
    return names.some((name) => readTextOrEmpty(join(directory, name)).includes(`"${vm}"`));
  });
}

function assertNever(): never {
  throw new Error('nothing to choose from');
}
