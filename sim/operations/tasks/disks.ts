/** Defines a VM again with its current disks, where the log cannot name them. */
import type { Outcome } from '../../../src/util/errors.ts';
import { SHARED_VOLUME, storageOf } from '../../hypervisor/disk/storage.ts';
import { domainXml } from '../../hypervisor/libvirt/definition.ts';
import type { SimHost } from '../../world/world.ts';
import { errorTextOf, otherVoters, withConsent } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { withDisk } from '../site/catalog.ts';

/**
 * True if the log cannot name the VM's current disks. In all other cases the VM must start without
 * a new definition.
 */
export function isBeyondTheLog(op: Operator, vm: string, refusal: Outcome<unknown>): boolean {
  const text = errorTextOf(refusal);
  if (/not enough under pbft|file names were never reported|is a snapshot on top of/.test(text))
    return true;
  // A domain's last host is unknown, or the log cannot tell whether the VM has run there.
  if (/on the host where it last ran|current disks of .* --libvirt/.test(text)) return true;
  // Disks that only the operator has declared current become uncertain again after the next change
  // of owner.
  return op.site.redefinedVms.has(vm) && text.includes('changed hosts after it was defined');
}

/**
 * A source marks its image as outdated before the commit. The mark stays if the frozen VM dies and
 * the log cannot prove that the VM never left. The error names the record to remove, which the
 * operator does if no newer copy exists. Returns the image's host.
 */
export function clearStaleMark(
  op: Operator,
  vm: string,
  refusal: Outcome<unknown>,
): SimHost | undefined {
  const [, file, record] =
    /^(\S+) is out of date.* remove (\S+) to use/.exec(errorTextOf(refusal)) ?? [];
  if (file === undefined || record === undefined || op.site.copies.of(vm).length > 0)
    return undefined;
  const host = op.agents.find((each) => storageOf(each).records.texts.has(record));
  const storage = host && storageOf(host);
  const image = storage?.find(file);
  if (!storage || !image || !op.site.isCalm) return undefined;
  if (storage.lastWrites.firstStaleBlock(vm, 'vda', image) !== null) return undefined;
  storage.records.remove(record);
  return host;
}

/** Searches the hosts for the newest image with the VM's last write, while no other operator is at work. Returns its host. */
export function* nameCurrentDisk(op: Operator, vm: string): Script<SimHost | undefined> {
  const { site } = op;
  const { spec, domain } = site.vms.find(({ name }) => name === vm) ?? {};
  if (site.isCalm) site.copies.killReleased(vm);
  if (spec?.kind !== 'qemu' || !site.isCalm || site.copies.of(vm).length > 0) return undefined;
  const last = site.agents.log.vm(vm).last;
  const found = op.agents.flatMap((host) => {
    const { images, lastWrites } = storageOf(host);
    const isCurrent = images.filter((image) => {
      return image.path.includes(vm) && lastWrites.firstStaleBlock(vm, 'vda', image) === null;
    });
    return isCurrent.map((image) => ({ host, image }));
  });
  const { host, image } =
    found.find((each) => each.host.name === last?.host && last.block.images.includes(each.image)) ??
    found.at(-1) ??
    {};
  if (host === undefined || image === undefined) return undefined;
  if (domain !== undefined) {
    site.libvirt?.on(host).daemon.define(domainXml({ ...domain, disk: image.path }));
    const options = { name: vm, disksAreCurrent: true };
    const adopted = yield* op.run(host, { type: 'adoptDomain', options });
    if (errorTextOf(adopted).includes('runs pbft')) {
      const [at = host] = otherVoters(op, host);
      yield* withConsent(op, at, { type: 'group', change: { type: 'consensus', engine: 'raft' } });
    }
    if (errorTextOf(adopted).includes('--already-off') && site.copies.of(vm).length === 0)
      yield* op.run(op.ownerOf(host, vm) ?? host, { type: 'alreadyOff', vm });
    return adopted.ok ? host : undefined;
  }
  const isShared = image.path.startsWith(SHARED_VOLUME);
  const named = withDisk(spec, image, isShared);
  const command = { type: 'define', vm, spec: { ...named, disksAreCurrent: true } } as const;
  // Under PBFT only voters define, and a shared disk can be named on any host.
  const hasVote = op.status(host)?.voters.includes(host.name) ?? true;
  const at = isShared && !hasVote ? (otherVoters(op, host)[0] ?? host) : host;
  site.redefinedVms.add(vm);
  return (yield* withConsent(op, at, command)).ok ? host : undefined;
}

/**
 * Under PBFT a VM restarts from a shared overlay only if its definition names it, so the manual has
 * the operator define the VM again after a snapshot. Returns the obstacle, if any.
 */
export function* declareSnapshots(op: Operator): Script<string | null> {
  for (const { name: vm, spec, domain } of op.site.vms) {
    const process = op.site.copies.of(vm)[0]?.process;
    const top = process?.block.images[0];
    if (spec.kind !== 'qemu' || domain !== undefined || !process || !top) continue;
    if (!top.path.startsWith(SHARED_VOLUME) || spec.sharedDisks.includes(top.path)) continue;
    if (op.status(process.simHost)?.consensus?.engine !== 'pbft') continue;
    const [at = process.simHost] = otherVoters(op, process.simHost);
    const defined = yield* withConsent(op, at, {
      type: 'define',
      vm,
      spec: withDisk(spec, top, true),
    });
    if (!defined.ok) return `${vm} cannot be defined with ${top.path}: ${errorTextOf(defined)}`;
  }
  return null;
}
