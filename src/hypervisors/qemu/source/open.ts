/**
 * Opens the outgoing migration of a QEMU VM. `chooseDataPath` decides whether dwcp copies the RAM
 * itself or QEMU sends it in its migration stream.
 */

import type { OutgoingMigration, OutgoingOptions } from '../../../ports/hypervisor.ts';
import type { DedicatedConnection } from '../../../ports/transport.ts';
import type { MigrationSettings } from '../../../ports/vmm/process.ts';
import type { MemoryDigests, TrackedRam } from '../../../ports/vmm/ram.ts';
import {
  bitmapsIn,
  type CarriedBitmaps,
  carryBitmaps,
} from '../../../protocols/qemu/source/carried-bitmaps.ts';
import { ask } from '../../../protocols/vmm/dialogue.ts';
import { readEndpoint } from '../../../protocols/vmm/endpoint.ts';
import { asksToWait } from '../../../protocols/vmm/settings.ts';
import {
  awaitsSwitchover,
  chooseDataPath,
  type DataPath,
  type DataPathFacts,
  stagingBytesFor,
} from '../../../protocols/vmm/source/data-path.ts';
import { checkNestingAtStart } from '../../../protocols/vmm/source/nesting.ts';
import {
  checkNoMigration,
  prepareDirect,
  prepareStream,
} from '../../../protocols/vmm/source/prepare.ts';
import { causeWhileMigrating } from '../../../protocols/vmm/source/requests.ts';
import { isLive, refusalOfRunState, statusOf } from '../../../protocols/vmm/status.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { begin, call, runSteps, type Steps } from '../../../util/steps.ts';
import { beginTalk, talk } from '../../vmm/run-dialogue.ts';
import { connectQemu, linkState } from './dedicated.ts';
import { DirectOutgoing } from './direct.ts';
import type { SourceParts, SourceVm } from './runner.ts';
import { StreamOutgoing } from './stream.ts';

/**
 * The results of the VM's last inspection that decide whether dwcp can copy its RAM directly,
 * bypassing QEMU's migration stream.
 */
export type FoundDataPath = Pick<DataPathFacts, 'obstacle' | 'isFlagOn'>;

/** What is known of the VM when its migration opens. */
export interface FoundSource extends FoundDataPath {
  /** QEMU's migration settings before this migration changes them. */
  readonly settings: MigrationSettings;
}

interface Opening extends Pick<SourceParts, 'vm' | 'options' | 'hasDisks' | 'stopNaming'> {
  readonly settings: MigrationSettings;
  /** QEMU can be asked to leave the time of the switchover to dwcp. */
  readonly canWait: boolean;
}

export function* openOutgoing(
  vm: SourceVm,
  found: FoundSource,
  options: OutgoingOptions,
): Steps<OutgoingMigration> {
  const memory = openMemory(vm, found, options);
  if (!hasDisks(options)) return yield* memory;
  // Check now that the VM's devices and drives are still as described to the destination. Otherwise
  // a change would be noticed only after the disk copy, which may take hours.
  yield* call<void>((done) => vm.inspector.checkUnchanged(options.launch, done));
  const open = (done: Completion<OutgoingMigration>): void => runSteps(vm.clock, memory, done);
  return yield* call<OutgoingMigration>((done) => vm.disks.openOutgoing(options, open, done));
}

function hasDisks({ disks = [] }: OutgoingOptions): boolean {
  return disks.length > 0;
}

/** A destination that has not confirmed the bitmaps has not checked that it can take them. */
function bitmapsOf({ launch, honoured = [] }: OutgoingOptions): readonly CarriedBitmaps[] {
  return honoured.includes('bitmaps') ? bitmapsIn(launch) : [];
}

function* openMemory(
  vm: SourceVm,
  { settings, ...found }: FoundSource,
  options: OutgoingOptions,
): Steps<OutgoingMigration> {
  const { mayPostcopy = false } = options;
  const { name, machine } = vm.description;
  const offer = readEndpoint(options.endpoint).memory;
  const noMigration = beginTalk(vm.process, checkNoMigration(name));
  const stopNaming = yield* call<() => void>((done) => vm.memory.shareKeptDisks(options, done));
  try {
    yield* noMigration;
    const capabilities = Object.keys(settings.capabilities);
    const args = vm.inspector.commandLine();
    const { dedicated = null } = options.link;
    const known = {
      offer,
      ...linkState(options),
      isPlainTcp: dedicated !== null,
      isBaseline: options.profile === 'v1',
      copiesDisks: hasDisks(options),
      hasBitmaps: bitmapsOf(options).length > 0,
      stagingBytes: stagingBytesFor(offer, options.digestKey),
      awaitsSwitchover: awaitsSwitchover(capabilities, machine['machine'] ?? '', args),
    };
    const choose = (setback: string | null): DataPath =>
      chooseDataPath({ ...found, mayPostcopy, prepared: { ...known, setback } });
    const { startOverReason: again } = options;
    const path = choose(again === undefined ? null : `the copy started over, because ${again}`);
    const opening = {
      vm,
      options,
      settings,
      stopNaming,
      hasDisks: hasDisks(options),
      canWait: known.awaitsSwitchover,
    };
    if (dedicated !== null && path.ticket !== undefined) {
      const given = yield* connectQemu(vm.process, dedicated, path.ticket);
      if (given.ok) return yield* openStream(opening, path, given.value);
      const instead = choose(`no dedicated connection: ${given.error.message}`);
      return yield* openStream(opening, instead, null);
    }
    if (path.memory.dataPath === 'stream') return yield* openStream(opening, path, null);
    return yield* openDirect(opening, offer.path === 'direct' && offer.isEmpty);
  } catch (error) {
    stopNaming();
    throw error;
  }
}

function* openStream(
  opening: Opening,
  path: DataPath,
  connection: DedicatedConnection | null,
): Steps<StreamOutgoing> {
  const { hasDisks } = opening;
  const { process, memory } = opening.vm;
  const { mayThrottle = false, mayPostcopy = false, digestKey } = opening.options;
  try {
    const timesSwitchover = path.route !== 'whole';
    const features = { timesSwitchover, mayThrottle, mayPostcopy, hasDisks };
    yield* talk(process, prepareStream(opening.settings, features));
    yield* talk(process, carryBitmaps(bitmapsOf(opening.options), false));
    const digests = yield* call<MemoryDigests>((done) => memory.openDigests(digestKey, done));
    if (opening.options.verifies) requireComparable(digests, path);
    const parts = yield* takeControl(opening, opening.canWait && asksToWait(features));
    return new StreamOutgoing(parts, path, digests, connection);
  } catch (error) {
    connection?.close();
    throw error;
  }
}

function requireComparable({ blocks = [] }: MemoryDigests, { route, memory }: DataPath): void {
  if (blocks.length === 0 || route === 'pages') return;
  const what = `the RAM of several NUMA nodes cannot be verified in an unparsed stream (${memory.reason})`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint: 'Migrate with --verify off.' });
}

function* openDirect(opening: Opening, isPeerEmpty: boolean): Steps<DirectOutgoing> {
  const { process, memory, description } = opening.vm;
  // No page is tracked before the first round, so the tracker can be set up meanwhile.
  const tracking = begin<TrackedRam>((done) => memory.trackRam(done));
  let parts: SourceParts & { readonly mayNest: boolean };
  try {
    const nesting = beginTalk(process, checkNestingAtStart(description.name));
    yield* talk(process, prepareDirect(opening.settings, opening.hasDisks));
    const mayNest = yield* nesting;
    yield* talk(process, carryBitmaps(bitmapsOf(opening.options), true));
    parts = { ...(yield* takeControl(opening, false)), mayNest };
  } catch (error) {
    yield* closeUnused(tracking);
    throw error;
  }
  return new DirectOutgoing(parts, yield* tracking, isPeerEmpty);
}

function* closeUnused(tracking: Steps<TrackedRam>): Steps<void> {
  try {
    const { tracker, region } = yield* tracking;
    tracker.close();
    region.close();
  } catch (error) {
    // The caller has an earlier error to report.
    if (!(error instanceof DwcpError)) throw error;
  }
}

/**
 * Records whether the operator had already paused the VM, so that a restarted agent resumes only a
 * VM that the migration paused.
 */
function* takeControl(opening: Opening, isWaiting: boolean): Steps<SourceParts> {
  const { process, files } = opening.vm;
  const status = statusOf(yield* talk(process, ask('query-status')));
  const refusal = refusalOfRunState(opening.vm.description.name, status);
  if (refusal !== null) throw refusal;
  const isPausedByOperator = !isLive(status);
  process.notePauseCause(causeWhileMigrating(isPausedByOperator));
  const socketPath = files.streamSocket(opening.options.transferId);
  const waitsForPause = isWaiting && status === 'running';
  return { ...opening, socketPath, isPausedByOperator, waitsForPause };
}
