/** What this host checks before it agrees to start a VM, and again just before the process starts. */

import type { StoredSpec } from '../../ports/vms.ts';
import { differenceError } from '../../protocols/migration/difference.ts';
import { isMarkOfAbortedCopy } from '../../protocols/vms/aborted-copy.ts';
import type { StartPlan } from '../../protocols/vms/boot.ts';
import type { HostKnowledge } from '../../protocols/vms/procedure.ts';
import { loggedWriterRefusal } from '../../protocols/vms/writers/verdict.ts';
import type { Completion, DwcpError } from '../../util/errors.ts';
import { attempt, call, runStepsWithoutClock, type Steps } from '../../util/steps.ts';
import type { Shelf } from '../consensus/shelf.ts';
import type { Definition } from '../definitions/definition.ts';
import type { StartChecks } from './adoption.ts';
import { maybeSnapshottedImages, unloggedSnapshotError } from './boot-spec.ts';
import type { HostDomains } from './domains/domains.ts';
import type { KnowledgeDependencies } from './knowledge.ts';
import type { HostWriters } from './writers/writers.ts';

interface HostVms {
  readonly knowledge: HostKnowledge;
  readonly domains: HostDomains;
  readonly writers: HostWriters;
}

export class HostStartChecks implements StartChecks {
  readonly #dependencies: KnowledgeDependencies;
  readonly #definitions: Shelf<Definition>;
  readonly #vms: HostVms;
  /** The VMs whose last search for overlays on this host found one, or failed. */
  readonly #vmsWithSuspectDisks = new Set<string>();

  constructor(dependencies: KnowledgeDependencies, definitions: Shelf<Definition>, vms: HostVms) {
    this.#dependencies = dependencies;
    this.#definitions = definitions;
    this.#vms = vms;
  }

  get knowledge(): HostKnowledge {
    return this.#vms.knowledge;
  }

  /**
   * Returns whether there are no warnings. The search for writers waits for the boot, because a
   * failover's owner is not fenced yet.
   */
  *admit(vm: string, spec: StoredSpec, isRepeated = false): Steps<boolean> {
    const problem = this.refusalOf(vm, spec) ?? loggedWriterRefusal(vm, spec, this.knowledge);
    if (problem !== null) throw problem;
    yield* this.#checkDisks(vm, spec, isRepeated);
    if (spec.kind === 'libvirt') {
      const warnings = yield* call<readonly unknown[]>((done) =>
        this.#vms.domains.admit(vm, spec, done),
      );
      return warnings.length === 0;
    }
    const { checkHostNeeds } = this.#dependencies.ports;
    const templates = this.#definitions.get(vm)?.templates ?? [];
    if (checkHostNeeds) yield* call<void>((done) => checkHostNeeds(vm, spec, templates, done));
    return true;
  }

  recheck(vm: string, plan: StartPlan, wasPrepared: boolean, done: Completion<void>): void {
    runStepsWithoutClock(this.#recheckBeforeStart(vm, plan, wasPrepared), done);
  }

  /** What can be told without any I/O. */
  refusalOf(vm: string, spec: StoredSpec): DwcpError | null {
    const { self, view } = this.#dependencies;
    if (view.isKeptCopy(vm)) return differenceError(vm, self, 'kept');
    if (spec.kind === 'libvirt') return this.#vms.domains.check(vm, spec);
    return this.#dependencies.ports.check(vm, spec);
  }

  ifDisksAreReady(vm: string, spec: StoredSpec, fail: Completion<never>, next: () => void): void {
    runStepsWithoutClock(this.checkDisksAndWriters(vm, spec), (checked) =>
      checked.ok ? next() : fail(checked),
    );
  }

  *#recheckBeforeStart(vm: string, plan: StartPlan, wasPrepared: boolean): Steps<void> {
    const isBoot = plan.type === 'boot';
    const spec = isBoot ? plan.spec : this.knowledge.specOf(vm);
    if (spec === null) return;
    if (wasPrepared) {
      const problem = isBoot ? this.refusalOf(vm, spec) : null;
      if (problem !== null) throw problem;
      yield* this.checkDisksAndWriters(vm, spec);
    } else if (isBoot && plan.wasBootChecked) {
      // A failover's check came before the fencing, while the old process could still write.
      yield* this.#refuseNewerOverlays(vm, spec);
      yield* this.#vms.writers.finder.beforeStart(vm, spec);
    }
  }

  *checkDisksAndWriters(vm: string, spec: StoredSpec): Steps<void> {
    yield* this.#checkDisks(vm, spec);
    try {
      yield* this.#vms.writers.finder.beforeStart(vm, spec);
    } catch (error) {
      // The search cannot tell the VM's own earlier process from another, nor how to manage it again.
      throw this.#dependencies.adoption.earlierProcessRefusal(vm) ?? error;
    }
  }

  *#checkDisks(vm: string, spec: StoredSpec, isRepeated = false): Steps<void> {
    const { ports, volumes } = this.#dependencies;
    const { checkMounts, checkTpm } = ports;
    const templates = this.#definitions.get(vm)?.templates ?? [];
    if (checkTpm) yield* call<void>((done) => checkTpm(vm, spec, done));
    // After a failure the marks stay, and the refusal of the start names them.
    attempt(() => this.#forgetAbortedCopies(vm));
    if (checkMounts) yield* call<void>((done) => checkMounts(vm, spec, templates, done));
    if (spec.kind === 'libvirt') yield* this.#vms.domains.refuseMissingState(vm, spec);
    if (volumes)
      yield* call<void>((done) => volumes.checkVolumesBeforeBoot(vm, spec, done, !isRepeated));
    // The search opens every file beside the disks, which is too much for every rehearsal.
    if (isRepeated && !this.#vmsWithSuspectDisks.has(vm)) return;
    this.#vmsWithSuspectDisks.add(vm);
    yield* this.#refuseNewerOverlays(vm, spec);
    this.#vmsWithSuspectDisks.delete(vm);
  }

  #forgetAbortedCopies(vm: string): void {
    const { imageRecordsOf, forgetImageRecord } = this.#dependencies.ports;
    for (const record of imageRecordsOf?.(vm) ?? [])
      if (isMarkOfAbortedCopy(record, this.knowledge)) forgetImageRecord?.(record);
  }

  *#refuseNewerOverlays(vm: string, spec: StoredSpec): Steps<void> {
    const { findNewerOverlay } = this.#dependencies.ports;
    if (findNewerOverlay === undefined || spec.kind !== 'qemu') return;
    const declaredDisks = [...spec.sharedDisks, ...spec.localDisks];
    const definition = this.#definitions.get(vm);
    for (const disk of maybeSnapshottedImages(
      spec,
      definition,
      this.knowledge.log().histories.get(vm),
    )) {
      const overlay = yield* call<string | null>((done) =>
        findNewerOverlay(disk, declaredDisks, done),
      );
      if (overlay !== null) throw unloggedSnapshotError(vm, disk, overlay);
    }
  }
}
