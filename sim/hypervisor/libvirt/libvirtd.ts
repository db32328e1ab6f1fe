/**
 * The model of libvirtd 9.0: its domains, their starts, and its own death and restart.
 * `test/libvirt-behaviour/` compares it with a real libvirtd.
 */

import type { DomainId } from '../../../src/ports/libvirt/daemon.ts';
import { withDomainName } from '../../../src/protocols/libvirt/definition.ts';
import { MIGRATION_ID_ELEMENT } from '../../../src/protocols/libvirt/hook.ts';
import { parseXml, textAt } from '../../../src/protocols/libvirt/xml.ts';
import { assert } from '../../../src/util/assert.ts';
import { type Completion, outcomeOf, succeeded } from '../../../src/util/errors.ts';
import type { HostGuests } from '../host-guests.ts';
import type { SimQemu } from '../qemu/qemu.ts';
import { idOf, qemuSpecOf } from './definition.ts';
import { type Client, refusal, SimDomain } from './domain.ts';
import { SimHook } from './hook.ts';
import { abandonJob, recoverJob } from './jobs.ts';
import { SimMemoryFiles } from './memory-files.ts';

const EVENT_NUMBERS = { suspended: 3, resumed: 4, stopped: 5 } as const;
const STEP_US = [30, 1_500] as const;
const LAUNCH_US = [2_000, 60_000] as const;

export class SimLibvirtd {
  readonly guests: HostGuests;
  readonly hook: SimHook;
  readonly memoryFiles: SimMemoryFiles;
  readonly clients: Set<Client> = new Set();
  /** The domains whose log ends with a migration. */
  readonly migratedDomains: Set<string> = new Set();
  /** `hung`: its main loop waits for a QEMU, so it answers nobody. `off`: the host has no power. */
  status: 'up' | 'hung' | 'down' | 'off' = 'up';
  /** How long a domain stays listed as running after its QEMU has exited. */
  cleanupUs = 0;
  /** Called before a domain boots, whoever started it. Returning false fails the start. */
  onBoot: (xml: string) => boolean = () => true;
  /** Called at each call of an agent, so that a fault can follow it. */
  onCall: (call: string) => void = () => {};
  /** Called when the main loop begins to wait for the domain's QEMU. */
  onHang: (domain: SimDomain) => void = () => {};
  /** The ownership epoch under which a new QEMU would run. Only the checkers read it. */
  epochOf: (vm: string) => number = () => 0;
  /** Whether the disks have the checkpoint's bitmap. */
  isBitmapIntact: (checkpoint: string) => boolean = () => true;
  readonly #domains = new Map<string, SimDomain>();
  #generation = 0;
  #backlog: (() => void)[] = [];

  constructor(guests: HostGuests) {
    this.guests = guests;
    this.hook = new SimHook(guests);
    this.memoryFiles = new SimMemoryFiles(guests);
    guests.host.whenCrashed(() => {
      for (const client of this.clients) this.release(client, 'agent');
      for (const domain of this.domains) domain.releaseMonitor();
    });
  }

  get domains(): readonly SimDomain[] {
    return [...this.#domains.values()].filter(
      ({ definition, qemu, isLocked }) => definition !== null || qemu !== null || isLocked,
    );
  }

  domain(name: string): SimDomain | null {
    return this.domains.find(({ id }) => id.name === name) ?? null;
  }

  drawUs([min, max]: readonly [number, number] = STEP_US): number {
    return this.guests.host.random('libvirt').between(min, max);
  }

  /** Sets a timer inside libvirtd. It outlives the agent, but not libvirtd. */
  after(delayUs: number, work: () => void): void {
    const { world, name } = this.guests.host;
    world.schedule(world.nowUs + delayUs, 'libvirtd', name, null, this.#ofThisProcess(work));
  }

  /** Runs a client's call, unless the main loop hangs. */
  serve(work: () => void): void {
    if (this.status === 'hung') this.#backlog.push(work);
    else if (this.status === 'up') work();
  }

  /** Blocks the main loop until the returned function is called. */
  hang(domain: SimDomain): () => void {
    this.onHang(domain);
    this.status = 'hung';
    return () => {
      this.status = 'up';
      for (const work of this.#backlog.splice(0)) this.serve(work);
    };
  }

  /** One holder closes its descriptor. The last one ends the connection, and with it its jobs. */
  release(client: Client, holder: 'agent' | number): void {
    if (!client.holders.delete(holder) || client.holders.size > 0) return;
    this.after(this.drawUs(), () =>
      this.serve(() => {
        this.clients.delete(client);
        for (const domain of this.domains)
          if (domain.job?.client === client) abandonJob(this, domain);
      }),
    );
  }

  /** Throws if the XML is malformed, or its name or UUID is another domain's. */
  entryFor(xml: string): SimDomain {
    const id = idOf(xml);
    const known = this.domains.find((each) => each.id.name === id.name || each.id.uuid === id.uuid);
    if (known?.id.name === id.name && known.id.uuid === id.uuid) return known;
    if (known !== undefined) throw new Error(`domain '${known.id.name}' already exists`);
    const domain = new SimDomain(this, id);
    this.#domains.set(id.name, domain);
    return domain;
  }

  define(xml: string): DomainId {
    const domain = this.entryFor(xml);
    domain.definition = xml;
    return domain.id;
  }

  /** `virsh domrename` of a domain that is off. */
  rename(domain: SimDomain, name: string): SimDomain {
    const { definition, autostart, snapshots } = domain;
    assert(definition !== null && domain.qemu === null, 'only a domain that is off is renamed');
    domain.undefine();
    const renamed = this.entryFor(withDomainName(definition, name));
    return Object.assign(renamed, {
      definition: withDomainName(definition, name),
      autostart,
      snapshots,
    });
  }

  start(domain: SimDomain, done: Completion<void>): void {
    domain.enqueueCall(true, done, () => {
      if (domain.definition === null) return done(refusal('Domain not found'));
      this.launch(domain, domain.definition, false, done, (qemu) => {
        qemu.fill();
        qemu.enter('running');
        done(succeeded(undefined));
      });
    });
  }

  restorePaused(path: string, done: Completion<void>): void {
    const image = this.memoryFiles.imageByPath.get(path);
    if (image === undefined) return done(refusal(`Failed to open file '${path}'`));
    const domain = this.entryFor(image.xml);
    domain.enqueueCall(true, done, () =>
      this.launch(domain, image.xml, false, done, (qemu) => {
        this.memoryFiles.load(image, qemu);
        domain.restoredQemu = qemu;
        done(succeeded(undefined));
      }),
    );
  }

  resume(domain: SimDomain, done: Completion<void>): void {
    domain.enqueueCall(true, done, () => {
      if (domain.qemu?.runs) return done(refusal('domain is already running'));
      domain.ask(
        done,
        (qemu) => qemu.run('cont'),
        (cont) => done(cont.ok ? succeeded(undefined) : refusal(cont.error.message)),
      );
    });
  }

  /** Asks the hook, and starts a paused QEMU. */
  launch(
    domain: SimDomain,
    xml: string,
    isIncoming: boolean,
    done: Completion<never>,
    then: (qemu: SimQemu) => void,
  ): void {
    if (domain.state.state !== 'off' || domain.isLocked)
      return done(refusal('Domain is already active'));
    const spawn = (): void => {
      if (!isIncoming && !this.onBoot(xml)) return done(refusal('process exited while starting'));
      const spec = { ...qemuSpecOf(xml), epoch: this.epochOf(domain.id.name), isIncoming };
      const started = outcomeOf(() => this.guests.start(spec) as SimQemu);
      if (!started.ok) return done(refusal(started.error.message));
      this.migratedDomains.delete(domain.id.name);
      domain.qemu = started.value;
      domain.liveXml = xml;
      const noticeExit = (): void => {
        domain.exited();
        domain.when(
          () => !domain.isCleaningUp,
          () => this.#announce(domain, 'stopped'),
        );
      };
      started.value.onDeath = () => domain.onQemuDeath(noticeExit);
      started.value.block.onThreshold = (event) => {
        for (const client of this.clients) client.onThreshold?.(domain.id, event);
      };
      started.value.onRunningChanged = () => {
        domain.restoredQemu = null;
        this.#announce(domain, started.value.runs ? 'resumed' : 'suspended');
      };
      then(started.value);
    };
    const migrationId = textAt(parseXml(xml), `metadata/${MIGRATION_ID_ELEMENT}`) ?? null;
    const generation = this.#generation;
    domain.isLocked = true;
    this.hook.run({ ...domain.id, migrationId }, (verdict) => {
      if (generation !== this.#generation) return;
      this.after(this.drawUs(LAUNCH_US), () => {
        domain.isLocked = false;
        if (verdict.ok) spawn();
        else done(refusal(`Hook script execution failed: dwcp: ${verdict.error.message}`));
        domain.changed();
      });
    });
  }

  /** SIGKILL. The domains' QEMUs live on. */
  kill(): void {
    if (this.status !== 'off') this.status = 'down';
    this.#generation += 1;
    this.#backlog = [];
    for (const domain of this.#domains.values()) domain.forgetCalls();
    for (const client of this.clients) client.onLost();
    this.clients.clear();
  }

  restart(): void {
    if (this.status !== 'down') return;
    this.status = 'up';
    for (const domain of this.domains) if (domain.qemu !== null) recoverJob(domain);
  }

  powerOff(): void {
    this.status = 'off';
    this.kill();
  }

  /** libvirtd is up before the agent, and starts the domains that have autostart. */
  powerOn(): void {
    if (this.status !== 'off') return;
    this.status = 'up';
    for (const domain of this.domains) if (domain.autostart) this.start(domain, () => {});
  }

  #announce({ id }: SimDomain, kind: keyof typeof EVENT_NUMBERS): void {
    const event = { domain: id, event: EVENT_NUMBERS[kind], detail: 0 };
    this.serve(() => {
      for (const client of this.clients) client.onEvent?.(event);
    });
  }

  #ofThisProcess(work: () => void): () => void {
    const generation = this.#generation;
    return () => {
      if (generation === this.#generation) work();
    };
  }
}
