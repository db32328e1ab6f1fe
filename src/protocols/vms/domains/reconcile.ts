/**
 * Keeps one domain in this host's libvirt and its definition in the log in step. The log follows
 * the domain's home, and every other host drops what an earlier run left there.
 */

import type { DomainOverlay, DomainSpec, LocalDomain } from '../../../ports/domains.ts';
import type { VmHistory } from '../../../ports/ownership/history.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { withPersistentTpmXml } from '../../libvirt/definition.ts';
import { withMovedNvramDeclared } from '../../libvirt/shared-nvram.ts';
import { unconfirmedStartError } from '../../recovery/unconfirmed.ts';
import { sharedDirectoriesOf } from '../../settings/table.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmAction,
  type VmEffects,
  type VmInput,
} from '../procedure.ts';
import { isOwnDomain } from './discovery.ts';
import {
  type DomainAction,
  homeHostOf,
  type LoggedDomain,
  sharedDisksWithSetting,
} from './knowledge.ts';
import { isDeletedDomain, isInstalledHere, wouldAbsenceProveRemoval } from './mirror.ts';

type Phase = 'reading' | 'finding' | 'catchingUp' | 'fixing';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['reading', 'ended'],
  reading: ['catchingUp', 'finding', 'fixing', 'ended'],
  finding: ['fixing', 'ended'],
  catchingUp: ['reading', 'ended'],
  fixing: ['reading', 'ended'],
  ended: [],
};

/** Enough for each kind of fix once. What is left waits for the next run. */
const FIXES_PER_RUN_MAX = 6;

const PRESENT: Partial<DomainSpec> = {
  isInstalled: true,
  isDeleted: undefined,
  renamedTo: undefined,
};

export class ReconcileDomain extends Procedure<Phase, void> {
  #hasCaughtUp = false;
  #appliedFixCount = 0;
  #hasInstalled = false;
  #abandonedEpochBeforeRead: number | null = null;
  /** What libvirt answered tells nothing if the VM has come or gone meanwhile. */
  #epochBeforeRead = 0;
  #wasAbsenceProofBeforeRead = false;

  constructor(vm: string, knowledge: HostKnowledge) {
    super(vm, knowledge, TRANSITIONS);
  }

  /**
   * A write loses to that of another run, which may have read the domain earlier. A start waits for
   * this run to learn of saved memory or an edit, so it reads again.
   */
  protected override onDefinitionConflict(error: DwcpError): VmEffects<void> {
    return this.#appliedFixCount < FIXES_PER_RUN_MAX
      ? this.advance('fixing', { type: 'done' })
      : this.fail(error);
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<void> {
    if (this.#appliedFixCount === FIXES_PER_RUN_MAX) return this.succeed();
    if (this.#isMigrating() && !this.#isLiveSource()) return this.succeed();
    if (phase !== 'reading' && phase !== 'finding') return this.#read();
    if (this.#lastEpoch() !== this.#epochBeforeRead) return this.succeed();
    if (input.type === 'domainFound') return this.#apply(this.#fixForRemovedDomain(input.name));
    assert(input.type === 'domainRead', 'a read is answered with the domain');
    const local = input.domain;
    if (this.#isMigrating()) return this.#apply(local && this.#fixDuringMigration(local));
    return this.#apply(
      this.#fixForAbandonedLaunch(local) ??
        this.#searchForMissingDomain(local) ??
        (local && this.#fixFor(local)),
    );
  }

  #apply(fix: VmAction | DwcpError | null): VmEffects<void> {
    if (fix === null) return this.succeed();
    if (!this.#hasCaughtUp) {
      this.#hasCaughtUp = true;
      return this.enter('catchingUp', { type: 'catchUp' });
    }
    if (fix instanceof DwcpError) return this.fail(fix);
    if (fix.type === 'findDomain') return this.enter('finding', fix);
    this.#appliedFixCount += 1;
    this.#hasInstalled ||= fix.type === 'installDomain';
    return this.enter('fixing', fix);
  }

  #read(): VmEffects<void> {
    this.#abandonedEpochBeforeRead = this.knowledge.domains.abandonedLaunchEpoch(this.vm);
    this.#epochBeforeRead = this.#lastEpoch();
    this.#wasAbsenceProofBeforeRead = wouldAbsenceProveRemoval(this.vm, this.knowledge);
    return this.enter('reading', { type: 'readDomain' });
  }

  #lastEpoch(): number {
    return this.knowledge.log().histories.get(this.vm)?.lastEpoch ?? 0;
  }

  /**
   * A start that has passed the hook is listed as active, and the hook refuses any other under an
   * abandoned epoch. So a domain that was found shut off since cannot get a QEMU any more.
   */
  #fixForAbandonedLaunch(local: LocalDomain | null): VmAction | null {
    const { domains } = this.knowledge;
    const epoch = this.#abandonedEpochBeforeRead;
    if (epoch === null || epoch !== domains.abandonedLaunchEpoch(this.vm)) return null;
    const isOff = domains.hasLibvirt() && !local?.isActive && !domains.mayHaveQemu(this.vm);
    return isOff ? { type: 'unregister', isConfirmedOff: true } : null;
  }

  #isMigrating(): boolean {
    return (
      this.knowledge.isMigrating(this.vm) || Boolean(this.knowledge.log().get(this.vm)?.migration)
    );
  }

  #isLiveSource(): boolean {
    const { self, log, hasProcess } = this.knowledge;
    const entry = log().get(this.vm);
    return entry?.owner === self && entry.migration !== null && hasProcess(this.vm);
  }

  /** A migration carries the definition and the snapshots, but autostart comes from the log. */
  #fixDuringMigration({ uuid, autostart }: LocalDomain): DomainAction | null {
    const { vm, knowledge } = this;
    const logged = knowledge.domains.get(vm);
    if (logged?.spec.uuid !== uuid || logged.autostart === autostart) return null;
    const mayReport = isInstalledHere(vm, knowledge) && trustsPeers(knowledge);
    return mayReport ? { type: 'putDomain', domain: { ...logged, autostart } } : null;
  }

  #searchForMissingDomain(local: LocalDomain | null): DomainAction | null {
    const { vm, knowledge } = this;
    const spec = knowledge.domains.get(vm)?.spec;
    if (spec === undefined || local?.uuid === spec.uuid || !this.#isAbsenceProof()) return null;
    const isKnown = isDeletedDomain(vm, knowledge) && spec.renamedTo === undefined;
    return isKnown ? null : { type: 'findDomain', uuid: spec.uuid };
  }

  #fixForRemovedDomain(name: string | null): DomainAction | null {
    if (name === this.vm || !this.#isAbsenceProof()) return null;
    if (name === null) return { type: 'markDomainDeleted' };
    return { type: 'renameDomain', from: this.vm, to: name };
  }

  #isAbsenceProof(): boolean {
    const { vm, knowledge } = this;
    const isProof = this.#wasAbsenceProofBeforeRead && wouldAbsenceProveRemoval(vm, knowledge);
    return isProof && trustsPeers(knowledge);
  }

  #fixFor(local: LocalDomain): DomainAction | DwcpError | null {
    const { knowledge } = this;
    const { self } = knowledge;
    // A definition that stayed behind may have the name that the VM had before a rename.
    const vm = knowledge.domains.vmOfUuid(local.uuid) ?? this.vm;
    const logged = knowledge.domains.get(vm);
    if (logged?.spec.uuid !== local.uuid || knowledge.domains.isStarting(vm)) return null;
    if (vm !== this.vm && !local.isActive && wouldAbsenceProveRemoval(vm, knowledge))
      return trustsPeers(knowledge) ? { type: 'renameDomain', from: vm, to: this.vm } : null;
    if (vm !== this.vm && (local.isActive || isOwnDomain(vm, knowledge))) return null;
    // The log may be wrong about where this domain belongs.
    if (unconfirmedStartError(vm, knowledge.log()) !== null) return null;
    const { spec } = logged;
    const history = knowledge.log().histories.get(vm);
    const home = homeHostOf(spec, history);
    const owner = knowledge.log().get(vm)?.owner;
    if (local.isActive && !knowledge.hasProcess(vm)) {
      if ((owner ?? home) !== self) return strayCopyError(vm, self, owner ?? home);
      // libvirt lists a domain as active while it cleans up. Attaching would register it again.
      if (!knowledge.domains.mayHaveQemu(vm)) return null;
      // The agent died while libvirt was starting the domain.
      return { type: 'attachDomain', sharedDisks: spec.sharedDisks };
    }
    if (home !== self) {
      const isLeftoverDefinition = home !== null && owner !== self && !local.isActive;
      return isLeftoverDefinition ? { type: 'undefineDomain', spec } : null;
    }
    // A write would make a start that is under way fail.
    if ((owner ?? self) !== self || knowledge.isStartingOrAdopting(vm)) return null;
    const xml = withPersistentTpmXml(local.xml);
    if (xml !== local.xml) return { type: 'defineDomain', xml };
    const isInstalled = isInstalledHere(vm, knowledge);
    if (!isInstalled && !this.#hasInstalled && mayLackPartOfMirror(local, logged))
      return { type: 'installDomain' };
    return this.#reportFor(local, logged);
  }

  /** This host is the home, and its libvirt has got all of the mirror. */
  #reportFor(local: LocalDomain, logged: LoggedDomain): DomainAction | DwcpError | null {
    const { vm, knowledge } = this;
    const { self } = knowledge;
    const { spec } = logged;
    const history = knowledge.log().histories.get(vm);
    const epoch = history?.lastEpoch ?? 0;
    const { xml, isSaved, autostart, firmwareState = spec.firmwareState } = local;
    const snapshots = local.snapshots.ok ? local.snapshots.value : spec.snapshots;
    const hasNewEpoch = history?.lastOwner === self && spec.epoch < epoch;
    const isReportCurrent = isInstalledHere(vm, knowledge) && !hasNewEpoch && !spec.isDeleted;
    const isDefinitionUnchanged =
      xml === spec.xml && isSaved === spec.isSaved && autostart === logged.autostart;
    if (!isDefinitionUnchanged && !trustsPeers(knowledge)) return notSyncedUnderPbftError(vm);
    const unusedOverlays = unusedOverlaysOf(local, history) ?? spec.unusedOverlays ?? [];
    const { sharedDisks, sharedBySetting } = sharedDisksWithSetting(
      { ...spec, sharedDisks: withMovedNvramDeclared(spec.sharedDisks, firmwareState ?? []) },
      sharedDirectoriesOf(knowledge.settings()),
    );
    const hasSameFiles =
      snapshots === spec.snapshots &&
      JSON.stringify([unusedOverlays, firmwareState ?? [], sharedDisks]) ===
        JSON.stringify([spec.unusedOverlays ?? [], spec.firmwareState ?? [], spec.sharedDisks]);
    if (!(isReportCurrent && isDefinitionUnchanged && hasSameFiles) && trustsPeers(knowledge)) {
      const files = { firmwareState, unusedOverlays, sharedDisks, sharedBySetting, snapshots };
      const current = { ...spec, ...files, ...PRESENT, xml, isSaved, host: self, epoch };
      return { type: 'putDomain', domain: { spec: current, autostart } };
    }
    // Migrations go by the record, which may have replaced a lost one or missed an adoption.
    const { recordedSharedDisks = spec.sharedDisks } = local;
    const areSharedDisksRecorded =
      JSON.stringify(recordedSharedDisks) === JSON.stringify(spec.sharedDisks);
    if (!areSharedDisksRecorded) return { type: 'recordSharedDisks', spec };
    return local.snapshots.ok ? null : unmirroredSnapshotsError(vm, local.snapshots.error);
  }
}

/** A migration leaves autostart behind, and one that ended in a crash also the snapshots. */
function mayLackPartOfMirror(local: LocalDomain, { spec, autostart }: LoggedDomain): boolean {
  const hasNoSnapshots = !local.isActive && local.snapshots.ok && !local.snapshots.value;
  return (autostart && !local.autostart) || (hasNoSnapshots && spec.snapshots !== undefined);
}

/** An operator may have defined the domain with other disks than those that it runs on. */
function unusedOverlaysOf(
  { overlays }: LocalDomain,
  history: VmHistory | null,
): readonly DomainOverlay[] | undefined {
  return overlays?.filter(({ file }) => !history?.images.some((image) => image.file === file));
}

function strayCopyError(vm: string, self: string, host: string | null): DwcpError {
  const what = `"${vm}" runs on "${self}" outside the control of dwcp, but belongs on ${host ?? 'another host'}`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: `Two copies would corrupt its disks. If it runs there too, end this one: ${shell`virsh destroy ${vm}`}`,
  });
}

function unmirroredSnapshotsError(vm: string, { code, message, hint }: DwcpError): DwcpError {
  const what = `a failover of "${vm}" would restore an older list of its snapshots: ${message}`;
  return new DwcpError(code, what, { hint: hint ?? 'The agent keeps trying.' });
}

function notSyncedUnderPbftError(vm: string): DwcpError {
  const what = `the definition of "${vm}" changed in libvirt, but under pbft the cluster keeps the old one`;
  return new DwcpError('ERR_DWCP_CONSENT', what, { hint: 'It is stored once raft runs again.' });
}
