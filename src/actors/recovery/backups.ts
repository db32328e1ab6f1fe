/** `dwcp backup`, `dwcp restore` and `dwcp vm confirm`. None of them starts a VM or gives it an owner. */

import type { DwcpNode } from '../../api/node.ts';
import { COLLECTION_LIMITS } from '../../ports/ownership/collections.ts';
import type { Backup, BackupInParts, RestoreReport } from '../../ports/recovery.ts';
import type { VmHostServices } from '../../ports/vms.ts';
import { hasHadClusterIdentity } from '../../protocols/ownership/recovery-record.ts';
import { formatPendingError } from '../../protocols/ownership/upgrade.ts';
import { validSettings } from '../../protocols/settings/table.ts';
import { undefinedVmError } from '../../protocols/vms/errors.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { mapInterruptibly, runInSlices } from '../../util/slices.ts';
import { call, runStepsWithoutClock, type Steps, tryCall } from '../../util/steps.ts';
import type { AppliedLog } from '../consensus/applied-log.ts';
import { Shelf, type ShelfDependencies } from '../consensus/shelf.ts';
import { DEFINITION_DOCUMENT_KIND, type Definition } from '../definitions/definition.ts';
import { RULES_DOCUMENT_KIND } from '../placement/rules-json.ts';
import { olderHostsRefusal, SETTING_DOCUMENT_KIND } from '../settings/settings.ts';
import { EXEMPTION_KIND } from '../vms/domains/documents.ts';
import { VOLUME_DOCUMENT_KIND } from '../volumes/registry.ts';
import {
  type BackupCodecDependencies,
  type BackupContent,
  decodeBackup,
  encodeBackup,
} from './backup-file.ts';
import { createDocument, keyOf, type SavedDocument, savedDocuments } from './saved-documents.ts';
import { portableDefinition, portableVolumes } from './saved-vm.ts';

export interface BackupDependencies
  extends ShelfDependencies,
    BackupCodecDependencies,
    Pick<VmHostServices, 'lastImageEpoch'> {
  readonly applied: AppliedLog;
  readonly wallMs: () => number;
}

type DeferredWrite = (done: Completion<void>) => void;

/** They are encoded in one turn of the event loop, and a domain takes up to a millisecond. */
const CONCURRENT_WRITES_MAX = 16;
/** These failures to restore a VM do not hold up the documents, which have their own quota and drafts. */
const NON_FATAL_RESTORE_ERROR_CODES: ReadonlySet<string> = new Set([
  'ERR_DWCP_CONSENT',
  'ERR_DWCP_LIMIT',
]);

export class Backups {
  readonly #dependencies: BackupDependencies;
  readonly #definitions: Shelf<Definition>;

  constructor(dependencies: BackupDependencies) {
    this.#dependencies = dependencies;
    this.#definitions = new Shelf(dependencies, DEFINITION_DOCUMENT_KIND);
  }

  take(done: Completion<Backup>): void {
    this.takeBackupInParts((taken) => {
      if (!taken.ok) return done(taken);
      const { parts, ...rest } = taken.value;
      // Unlike `join`, this copies nothing until the text is used.
      done(succeeded({ text: parts.reduce((text, part) => text + part, ''), ...rest }));
    });
  }

  /** Works without a quorum too, which is when a backup is needed most. */
  takeBackupInParts(done: Completion<BackupInParts>): void {
    const take = (isCurrent: boolean): void =>
      runStepsWithoutClock(this.#takeBackup(isCurrent), done);
    if (this.#dependencies.applied.group().leader === null) take(false);
    else this.#definitions.catchUp(({ ok }) => take(ok));
  }

  /**
   * Adds what the cluster lacks. An interrupted restore can be repeated. `documents` is null on a
   * simulated host that runs no embedder.
   */
  restore(
    text: string | readonly string[],
    documents: DwcpNode['documents'] | null,
    done: Completion<RestoreReport>,
  ): void {
    runStepsWithoutClock(this.#restore(text, documents), done);
  }

  confirmVmsAreOff(vms: readonly string[] | null, done: Completion<readonly string[]>): void {
    runStepsWithoutClock(this.#confirm(vms), done);
  }

  *#restore(
    text: string | readonly string[],
    documents: DwcpNode['documents'] | null,
  ): Steps<RestoreReport> {
    const saved = yield* this.#decodeAndCheckBackup(text);
    const { machine } = this.#dependencies.applied;
    const rules = new Shelf(this.#dependencies, RULES_DOCUMENT_KIND);
    const volumes = new Shelf(this.#dependencies, VOLUME_DOCUMENT_KIND);
    const report = { restored: [] as string[], kept: [] as string[] };
    const writes: DeferredWrite[] = [];
    for (const { vm, definition, rules: vmRules, volumes: vmVolumes } of saved.vms) {
      const existsAlready =
        this.#definitions.document(vm) !== undefined || machine.get(vm) !== null;
      if (existsAlready || definition !== null)
        report[existsAlready ? 'kept' : 'restored'].push(vm);
      if (existsAlready) continue;
      // The definition goes last, because a repeated restore skips a VM that has it.
      if (vmRules !== null && rules.document(vm) === undefined)
        writes.push((next) => rules.put(vm, vmRules, next, { purpose: 'restore' }));
      if (definition === null) continue;
      if (vmVolumes !== undefined && volumes.document(vm) === undefined)
        writes.push((next) => volumes.put(vm, vmVolumes, next, { purpose: 'restore' }));
      const unconfirmedDefinition = { ...definition, unconfirmed: 'restored' } as const;
      writes.push((next) => this.#putIfAbsent(vm, unconfirmedDefinition, next));
    }
    const exemptions = new Shelf(this.#dependencies, EXEMPTION_KIND);
    for (const [uuid, exemption] of Object.entries(saved.exemptions ?? {})) {
      if (exemptions.document(uuid) === undefined)
        writes.push((next) => exemptions.put(uuid, exemption, next, { purpose: 'restore' }));
    }
    const error = yield* writeInBatches(writes, CONCURRENT_WRITES_MAX);
    if (error !== null && !NON_FATAL_RESTORE_ERROR_CODES.has(error.code)) throw error;
    const added = saved.documents && (yield* this.#restoreDocuments(saved.documents, documents));
    const settings = yield* this.#restoreSettings(saved.settings ?? {});
    if (error !== null) throw error;
    return {
      ...report,
      ...(added && { documents: added }),
      ...(settings.length > 0 && { settings }),
    };
  }

  /** Returns the keys that it has set. */
  *#restoreSettings(saved: NonNullable<BackupContent['settings']>): Steps<readonly string[]> {
    const shelf = new Shelf(this.#dependencies, SETTING_DOCUMENT_KIND);
    const missing = Object.entries(
      validSettings((key) => (shelf.document(key) === undefined ? saved[key] : undefined)),
    );
    const refusal = olderHostsRefusal(this.#dependencies.applied.machine);
    if (missing.length > 0 && refusal !== null) throw refusal;
    const writes = missing.map(
      ([key, value]): DeferredWrite =>
        (next) =>
          shelf.put(key, value, next, { purpose: 'restore' }),
    );
    const error = yield* writeInBatches(writes, CONCURRENT_WRITES_MAX);
    if (error !== null) throw error;
    return missing.map(([key]) => key);
  }

  *#confirm(requestedVms: readonly string[] | null): Steps<readonly string[]> {
    const definitions = this.#definitions;
    yield* this.#catchUp();
    const unknownVm = requestedVms?.find((vm) => definitions.get(vm) === null);
    if (unknownVm !== undefined) throw undefinedVmError(unknownVm);
    const vms = (requestedVms ?? [...definitions.all().keys()]).filter(
      (vm) => definitions.get(vm)?.unconfirmed !== undefined,
    );
    const writes = vms.map(
      (vm): DeferredWrite =>
        (next) => {
          const definition = definitions.get(vm);
          definitions.put(vm, definition && { ...definition, unconfirmed: undefined }, next);
        },
    );
    const error = yield* writeInBatches(writes, CONCURRENT_WRITES_MAX);
    if (error !== null) throw error;
    return vms;
  }

  *#catchUp(): Steps<void> {
    yield* call<void>((done) => this.#definitions.catchUp(done));
    yield* runInSlices(this.#dependencies.clock, this.#definitions.parseAll());
  }

  /** Throws unless this cluster may take the backup. */
  *#decodeAndCheckBackup(text: string | readonly string[]): Steps<BackupContent> {
    const saved = yield* decodeBackup(typeof text === 'string' ? [text] : text, this.#dependencies);
    yield* this.#catchUp();
    const refusal = this.#refusal(saved);
    if (refusal !== null) throw refusal;
    return saved;
  }

  *#restoreDocuments(
    saved: readonly SavedDocument[],
    documents: DwcpNode['documents'] | null,
  ): Steps<NonNullable<RestoreReport['documents']>> {
    assert(documents !== null, 'a host that restores documents runs an embedder');
    const isMissing = (each: SavedDocument): boolean =>
      !this.#dependencies.applied.machine.collections.byKey.has(keyOf(each));
    const created = new Set<SavedDocument>();
    const writes = saved.filter(isMissing).map(
      (each): DeferredWrite =>
        (next) =>
          createDocument(documents, each, (outcome) => {
            if (outcome.ok && outcome.value) created.add(each);
            next(outcome.ok ? succeeded(undefined) : outcome);
          }),
    );
    const error = yield* writeInBatches(writes, COLLECTION_LIMITS.writesPerBatch);
    if (error !== null) {
      if (error.code !== 'ERR_DWCP_CONSENT') throw error;
      // Other voters may be restoring at the same time, and have completed these writes.
      const missing = saved.filter(isMissing).length;
      if (missing > 0) throw awaitingVotersError(missing, saved.length);
    }
    const restored = saved.filter((each) => created.has(each)).map(keyOf);
    const alreadyExistingKeys = saved.filter((each) => !created.has(each)).map(keyOf);
    return { restored, kept: alreadyExistingKeys };
  }

  #putIfAbsent(vm: string, definition: Definition, done: Completion<void>): void {
    if (this.#definitions.document(vm) === undefined)
      this.#definitions.put(vm, definition, done, { purpose: 'restore' });
    else done(succeeded(undefined));
  }

  *#takeBackup(isCurrent: boolean): Steps<BackupInParts> {
    const { self, applied, lastImageEpoch, clock, wallMs } = this.#dependencies;
    const machine = isCurrent ? applied.machine : applied.stateAtLogEnd();
    if (!isCurrent && applied.end().lastIndex === 0) throw noLogCopyError(self);
    const dependencies = { ...this.#dependencies, applied: { machine } };
    const [definitions, rules, volumes] = [
      new Shelf(dependencies, DEFINITION_DOCUMENT_KIND),
      new Shelf(dependencies, RULES_DOCUMENT_KIND),
      new Shelf(dependencies, VOLUME_DOCUMENT_KIND),
    ];
    const names = [...new Set([...definitions.names(), ...rules.names()])].sort();
    // The log may advance between two VMs, but a definition and its history are of one moment.
    const reading = mapInterruptibly(names, (vm) => {
      const definition = definitions.get(vm);
      if (definition === null) return { vm, definition, rules: rules.get(vm) };
      return {
        vm,
        definition: portableDefinition(vm, definition, { self, machine, lastImageEpoch }),
        rules: rules.get(vm),
        volumes: portableVolumes(definition, volumes.get(vm)),
      };
    });
    const vms = (yield* runInSlices(clock, reading)).filter(
      (each) => each.definition ?? each.rules,
    );
    const storedSettings = new Shelf(dependencies, SETTING_DOCUMENT_KIND).all();
    const settings = validSettings((key) => storedSettings.get(key));
    const exemptions = new Shelf(dependencies, EXEMPTION_KIND).all();
    const saved = {
      cluster: machine.upgrade.identity ?? '',
      takenAtMs: wallMs(),
      vms,
      ...(Object.keys(settings).length > 0 && { settings }),
      ...(exemptions.size > 0 && { exemptions: Object.fromEntries(exemptions) }),
    };
    const documents = savedDocuments(machine.collections.byKey);
    const hasDocuments = documents.length > 0;
    return {
      parts: yield* encodeBackup(
        { ...saved, ...(hasDocuments && { documents }) },
        this.#dependencies,
      ),
      vms: vms.flatMap(({ vm, definition }) => (definition === null ? [] : vm)),
      ...(hasDocuments && { documents: documents.map(keyOf) }),
      isCurrent,
    };
  }

  #refusal({ cluster, vms }: BackupContent): DwcpError | null {
    const { machine } = this.#dependencies.applied;
    if (!machine.format.hasIdentity)
      return formatPendingError('restore a backup', machine.upgrade.hostsBlockingUpgrade());
    if (hasHadClusterIdentity(machine, cluster)) return null;
    const saved = new Set(vms.map(({ vm }) => vm));
    const existingVms = [...this.#definitions.all()].flatMap(([vm, { unconfirmed }]) =>
      unconfirmed === 'restored' && saved.has(vm) ? [] : vm,
    );
    const [first] = [...existingVms, ...machine.list().map(({ vm }) => vm)];
    return first === undefined ? null : otherClusterError(cluster, first);
  }
}

/**
 * Returns the first error, or null. Under PBFT every write needs other voters, so all are submitted
 * before that is reported.
 */
function* writeInBatches(
  writes: readonly DeferredWrite[],
  batchSize: number,
): Steps<DwcpError | null> {
  let consentError: DwcpError | null = null;
  const writeBatch = (batch: readonly DeferredWrite[], next: Completion<void>): void => {
    let pendingCount = batch.length;
    let failure: DwcpError | null = null;
    const written: Completion<void> = (outcome) => {
      if (!outcome.ok && outcome.error.code === 'ERR_DWCP_CONSENT') consentError ??= outcome.error;
      else if (!outcome.ok) failure ??= outcome.error;
      pendingCount -= 1;
      if (pendingCount === 0) next(failure === null ? succeeded(undefined) : failed(failure));
    };
    for (const write of batch) write(written);
  };
  for (let at = 0; at < writes.length; at += batchSize) {
    const written = yield* tryCall<void>((done) =>
      writeBatch(writes.slice(at, at + batchSize), done),
    );
    if (!written.ok) return written.error;
  }
  return consentError;
}

function noLogCopyError(host: string): DwcpError {
  const what = `cannot make a backup: "${host}" has no copy of the cluster's log`;
  return new DwcpError('ERR_DWCP_NO_QUORUM', what, { hint: 'Run "dwcp backup" on a voter.' });
}

function awaitingVotersError(missing: number, total: number): DwcpError {
  const what = `the restore still lacks ${missing} of ${total} documents: under consensus "pbft", other voters must confirm them`;
  return new DwcpError('ERR_DWCP_CONSENT', what, {
    hint: 'Run the same command on the voters in turn, until it succeeds. A large backup takes several rounds.',
  });
}

function otherClusterError(cluster: string, vm: string): DwcpError {
  const what = `cannot restore the backup: it is of another cluster (${cluster}), and this one has VMs, such as "${vm}"`;
  return new DwcpError('ERR_DWCP_CONFIG', what, {
    hint: 'Nothing was changed. Restore it in an empty cluster, or define its VMs one by one with: dwcp vm define',
  });
}
