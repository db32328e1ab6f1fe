/**
 * Keeps one domain in this host's libvirt and its definition in the log in step. The log follows
 * the domain's home, and every other host drops what an earlier run left there.
 */

import type { DomainOverlay, LocalDomain } from '../../../ports/domains.ts';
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
import { replacedDomainError } from './boot.ts';
import { isOwnDomain } from './discovery.ts';
import { type DomainAction, homeHostOf, sharedDisksWithSetting } from './knowledge.ts';

type Phase = 'reading' | 'catchingUp' | 'fixing';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['reading', 'ended'],
  reading: ['catchingUp', 'fixing', 'ended'],
  catchingUp: ['reading', 'ended'],
  fixing: ['reading', 'ended'],
  ended: [],
};

/** Enough for each kind of fix once. What is left waits for the next run. */
const FIXES_PER_RUN_MAX = 5;

export class ReconcileDomain extends Procedure<Phase, void> {
  #hasCaughtUp = false;
  #appliedFixCount = 0;
  #abandonedEpochBeforeRead: number | null = null;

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
    if (this.#isMigrating() || this.#appliedFixCount === FIXES_PER_RUN_MAX) return this.succeed();
    if (phase !== 'reading') return this.#read();
    assert(input.type === 'domainRead', 'a read is answered with the domain');
    const fix =
      this.#fixForAbandonedLaunch(input.domain) ??
      this.#fixForReplacedDomain(input.domain) ??
      (input.domain && this.#fixFor(input.domain));
    if (fix === null) return this.succeed();
    if (!this.#hasCaughtUp) {
      this.#hasCaughtUp = true;
      return this.enter('catchingUp', { type: 'catchUp' });
    }
    if (fix instanceof DwcpError) return this.fail(fix);
    this.#appliedFixCount += 1;
    return this.enter('fixing', fix);
  }

  #read(): VmEffects<void> {
    this.#abandonedEpochBeforeRead = this.knowledge.domains.abandonedLaunchEpoch(this.vm);
    return this.enter('reading', { type: 'readDomain' });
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

  /** A domain that was deleted and created again usually has the old one's disks and addresses. */
  #fixForReplacedDomain(local: LocalDomain | null): DomainAction | DwcpError | null {
    const { vm, knowledge } = this;
    const logged = knowledge.domains.get(vm);
    if (
      logged === null ||
      homeHostOf(logged.spec, knowledge.log().histories.get(vm)) !== knowledge.self
    )
      return null;
    // A stopped libvirt lists no domains, which does not mean that they are gone.
    if (!knowledge.domains.hasLibvirt()) return null;
    const isReplaced = local !== null && local.uuid !== logged.spec.uuid;
    const isLogUpToDate = isReplaced === (logged.spec.isReplaced ?? false);
    if (isLogUpToDate || !trustsPeers(knowledge))
      return isReplaced ? replacedDomainError(vm, knowledge.self) : null;
    return { type: 'putDomain', domain: { ...logged, spec: { ...logged.spec, isReplaced } } };
  }

  #fixFor(local: LocalDomain): DomainAction | DwcpError | null {
    const { knowledge } = this;
    const { self } = knowledge;
    // A definition that stayed behind may have the name that the VM had before a rename.
    const vm = knowledge.domains.vmOfUuid(local.uuid) ?? this.vm;
    const logged = knowledge.domains.get(vm);
    if (logged?.spec.uuid !== local.uuid || knowledge.domains.isStarting(vm)) return null;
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
    if ((owner ?? self) !== self) return null;
    const xml = withPersistentTpmXml(local.xml);
    if (xml !== local.xml) return { type: 'defineDomain', xml };
    const { isSaved, firmwareState = spec.firmwareState } = local;
    const autostart = logged.autostart || local.autostart;
    const isLoggedHomeHostCurrent = spec.host === self && (history?.ranEpoch ?? 0) <= spec.epoch;
    const isDefinitionUnchanged =
      xml === spec.xml && isSaved === spec.isSaved && autostart === logged.autostart;
    if (!isDefinitionUnchanged && !trustsPeers(knowledge)) return notSyncedUnderPbftError(vm);
    const unusedOverlays = unusedOverlaysOf(local, history) ?? spec.unusedOverlays ?? [];
    const { sharedDisks, sharedBySetting } = sharedDisksWithSetting(
      { ...spec, sharedDisks: withMovedNvramDeclared(spec.sharedDisks, firmwareState ?? []) },
      sharedDirectoriesOf(knowledge.settings()),
    );
    const hasSameFiles =
      JSON.stringify([unusedOverlays, firmwareState ?? [], sharedDisks]) ===
      JSON.stringify([spec.unusedOverlays ?? [], spec.firmwareState ?? [], spec.sharedDisks]);
    if (
      !(isLoggedHomeHostCurrent && isDefinitionUnchanged && hasSameFiles) &&
      trustsPeers(knowledge)
    ) {
      const epoch = history?.lastEpoch ?? 0;
      const files = { firmwareState, unusedOverlays, sharedDisks, sharedBySetting };
      const current = { ...spec, ...files, xml, isSaved, host: self, epoch };
      return { type: 'putDomain', domain: { spec: current, autostart } };
    }
    // libvirt would try it at boot, before any agent can answer the hook.
    if (local.autostart) return { type: 'setAutostart', autostart: false };
    // Migrations go by the record, which may have replaced a lost one or missed an adoption.
    const { recordedSharedDisks = spec.sharedDisks } = local;
    const areSharedDisksRecorded =
      JSON.stringify(recordedSharedDisks) === JSON.stringify(spec.sharedDisks);
    return areSharedDisksRecorded ? null : { type: 'recordSharedDisks', spec };
  }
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

function notSyncedUnderPbftError(vm: string): DwcpError {
  const what = `the definition of "${vm}" changed in libvirt, but under pbft the cluster keeps the old one`;
  return new DwcpError('ERR_DWCP_CONSENT', what, { hint: 'It is stored once raft runs again.' });
}
