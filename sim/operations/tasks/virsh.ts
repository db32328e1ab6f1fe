/** What operators do with virsh, on any host and at any moment, without asking dwcp. */
import type { Outcome } from '../../../src/util/errors.ts';
import { SHARED_VOLUME } from '../../hypervisor/disk/storage.ts';
import { domainXml } from '../../hypervisor/libvirt/definition.ts';
import type { SimLibvirtd } from '../../hypervisor/libvirt/libvirtd.ts';
import type { SimHost } from '../../world/world.ts';
import type { Copy } from '../journal.ts';
import type { Operator } from '../operator/operator.ts';
import { type Script, wait } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import type { Site } from '../site/site.ts';

/** Defines the domain on `host` and adopts it, running or not. */
export function* adoptDomain(op: Operator, vm: CatalogVm, host: SimHost): Script {
  const { site } = op;
  if (op.chance(50)) yield* wait((resume) => virshStart(site, vm, host, resume));
  if (site.features.has('automaticAdoption')) return yield* awaitAdoption(op, vm, host);
  const sharedDisks = vm.spec.kind === 'qemu' ? vm.spec.sharedDisks : [];
  const command = { type: 'adoptDomain', options: { name: vm.name, sharedDisks } } as const;
  for (;;) {
    defineIfMissing(site, vm, host);
    if ((yield* op.run(host, command)).ok) return;
    yield* op.sleep(0.3);
  }
}

function* awaitAdoption(op: Operator, vm: CatalogVm, host: SimHost): Script {
  const settings = [
    { type: 'set', key: 'storage.shared', value: SHARED_VOLUME },
    { type: 'set', key: 'libvirt.adopt', value: true },
  ] as const;
  for (const setting of settings) while (!(yield* op.run(host, setting)).ok) yield* op.sleep(0.3);
  while (!op.site.agents.node(host)?.vms.knowledge.isDefined(vm.name)) {
    defineIfMissing(op.site, vm, host);
    yield* op.sleep(0.3);
  }
}

/** `virsh start`, from an old copy of the XML if the host has no definition. */
export function virshStart(
  site: Site,
  vm: CatalogVm,
  host: SimHost,
  done: (outcome?: unknown) => void = () => {},
): void {
  defineIfMissing(site, vm, host);
  const daemon = responsiveDaemonOf(site, host);
  const domain = daemon?.domain(vm.name);
  if (!daemon || !domain) return done();
  const isManaged = daemon.hook.guardedUuids().includes(domain.id.uuid);
  let isOver = false;
  const end = (started?: Outcome<void>): void => {
    const isRefused = started?.ok === false && started.error.message.startsWith('Hook');
    site.world.sometimes('the hook refused a virsh start', isRefused);
    site.world.sometimes('the hook allowed a virsh start', isManaged && started?.ok === true);
    if (!isOver) done();
    isOver = true;
  };
  const start = { vm: vm.name };
  site.journal.record('virshStart', host, { start, stage: 'begun' });
  daemon.start(domain, (started) => {
    site.journal.record('virshStart', host, { start, stage: 'answered' });
    end(started);
  });
  // A libvirtd that dies never answers.
  site.world.schedule(site.world.nowUs + 1_000_000, 'virsh', host.name, null, () => end());
}

/** `virsh migrate` to a host outside the cluster, where the VM runs on. */
export function virshMigrateAway(site: Site, copy: Copy): void {
  const { vm, simHost } = copy.process;
  site.libvirt?.on(simHost).daemon.migratedDomains.add(vm);
  site.copies.vmsOutside.add(vm);
  site.copies.kill(copy);
}

/** `virsh resume` of every domain that the host shows as paused by a migration. */
export function virshResume(site: Site, host: SimHost): void {
  const daemon = responsiveDaemonOf(site, host);
  for (const domain of daemon?.domains ?? []) {
    const isWanted = !site.agents.log.vm(domain.id.name).isPausedByOperator;
    if (!isWanted || domain.state.pausedBy !== 'migration') continue;
    site.world.sometimes('an operator tried to resume a migrating domain');
    daemon?.resume(domain, () => {});
  }
}

export function* useVirsh(op: Operator, vm: CatalogVm): Script {
  const { site } = op;
  const host = op.pick(site.world.hosts) as SimHost;
  const how = op.random.below(4);
  if (how === 0) site.libvirt?.killDaemon(host, op.drawUs(0, 3));
  else if (how === 1) virshResume(site, host);
  else yield* wait((resume) => virshStart(site, vm, host, resume));
}

/** The domain is shut off and started again behind the agent's back. */
export function* restartWithVirsh(op: Operator, vm: CatalogVm): Script {
  const copy = op.pick(op.site.copies.of(vm.name));
  if (copy === undefined || vm.domain === undefined) return;
  op.site.copies.kill(copy);
  yield* op.sleep(0, op.chance(50) ? 0.01 : 2);
  yield* wait((resume) => virshStart(op.site, vm, copy.process.simHost, resume));
}

function defineIfMissing(site: Site, { domain }: CatalogVm, host: SimHost): void {
  const daemon = responsiveDaemonOf(site, host);
  if (domain !== undefined && daemon?.domain(domain.name) === null)
    daemon.define(domainXml(domain));
}

function responsiveDaemonOf(site: Site, host: SimHost): SimLibvirtd | null {
  const daemon = site.libvirt?.on(host).daemon;
  return daemon?.status === 'up' && !site.machine(host).isHung ? daemon : null;
}
