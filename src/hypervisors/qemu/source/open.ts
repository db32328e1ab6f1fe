/**
 * Opens the outgoing migration of a QEMU VM. The destination's answer says whether dwcp copies the
 * RAM itself or QEMU sends it in its migration stream, whose route `chooseDataPath` picks.
 */

import type { OutgoingMigration, OutgoingOptions } from '../../../ports/hypervisor.ts';
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import type { MigrationSettings } from '../../../ports/vmm/process.ts';
import type { RamDigestsWithCoverage, TrackedRam } from '../../../ports/vmm/ram.ts';
import { enableBitmapMigration } from '../../../protocols/qemu/source/carried-bitmaps.ts';
import { runCommand } from '../../../protocols/vmm/qmp-sequence.ts';
import { needsSwitchoverAck, UNLIMITED_DOWNTIME_MS } from '../../../protocols/vmm/settings.ts';
import {
  chooseDataPath,
  type DataPathFacts,
  waitsForSwitchoverAck,
} from '../../../protocols/vmm/source/data-path.ts';
import { checkNestingAtStart } from '../../../protocols/vmm/source/nesting.ts';
import {
  checkNoMigration,
  prepareDirectPathMigration,
  prepareStreamMigration,
} from '../../../protocols/vmm/source/prepare.ts';
import { pauseCauseWhileMigrating } from '../../../protocols/vmm/source/requests.ts';
import { isLiveRunState, refusalOfRunState, runStateOf } from '../../../protocols/vmm/status.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { call, mayRunLater, runSteps, type Steps, startCall } from '../../../util/steps.ts';
import { refuseUndetectableMissedWrites } from '../../vmm/missed-writes.ts';
import { qmpSequenceSteps, startQmpSequenceSteps } from '../../vmm/run-qmp-sequence.ts';
import { DirectOutgoing } from './direct.ts';
import type { SourceDependencies, SourceVm } from './runner.ts';
import { StreamOutgoing } from './stream.ts';

/**
 * The results of the VM's last inspection that decide whether dwcp can copy its RAM directly,
 * bypassing QEMU's migration stream.
 */
export type InspectedDataPathFacts = Pick<
  DataPathFacts,
  'directPathObstacle' | 'isDirectMemoryFlagOn'
>;

/** What is known of the VM when its migration opens. */
export interface InspectedSource extends InspectedDataPathFacts {
  /** QEMU's migration settings before this migration changes them. */
  readonly settings: MigrationSettings;
}

interface OpenOutgoingContext
  extends Pick<SourceDependencies, 'vm' | 'options' | 'hasDisks' | 'stopDeduplication'> {
  readonly settings: MigrationSettings;
}

export function* openOutgoing(
  vm: SourceVm,
  inspectedSource: InspectedSource,
  options: OutgoingOptions<QemuLaunch>,
): Steps<OutgoingMigration> {
  const memory = mayRunLater(openMemoryTransfer(vm, inspectedSource, options));
  if (!hasDisks(options)) return yield* memory;
  // Check now that the VM's devices and drives are still as described to the destination. Otherwise
  // a change would be noticed only after the disk copy, which may take hours.
  yield* call<void>((done) => vm.inspector.checkLaunchUnchanged(options.launch, done));
  const open = (done: Completion<OutgoingMigration>): void => runSteps(vm.clock, memory, done);
  return yield* call<OutgoingMigration>((done) => vm.disks.openOutgoing(options, open, done));
}

function hasDisks({ disks = [] }: OutgoingOptions): boolean {
  return disks.length > 0;
}

function* openMemoryTransfer(
  vm: SourceVm,
  { settings, ...inspectedSource }: InspectedSource,
  options: OutgoingOptions<QemuLaunch>,
): Steps<OutgoingMigration> {
  const { name } = vm.description;
  const { endpoint } = options;
  const pendingNoMigrationCheck = startQmpSequenceSteps(vm.process, checkNoMigration(name));
  const stopDeduplication = yield* call<() => void>((done) =>
    vm.memory.enableSharedDiskReferences(options, done),
  );
  try {
    yield* pendingNoMigrationCheck;
    const context = { vm, options, settings, stopDeduplication, hasDisks: hasDisks(options) };
    if (endpoint.memory === 'direct') return yield* openDirect(context, endpoint.isEmpty === true);
    return yield* openStream(context, inspectedSource);
  } catch (error) {
    stopDeduplication();
    throw error;
  }
}

function* openStream(
  context: OpenOutgoingContext,
  inspectedSource: InspectedDataPathFacts,
): Steps<StreamOutgoing> {
  const { vm, options, settings, hasDisks } = context;
  const { mayPostcopy = false, startOverReason } = options;
  const digests = yield* call<RamDigestsWithCoverage>((done) =>
    vm.memory.openDigests(options, done),
  );
  const awaitsSwitchover = waitsForSwitchoverAck(
    Object.keys(settings.capabilities),
    vm.description.machine['machine'] ?? '',
    vm.inspector.commandLine(),
  );
  const path = chooseDataPath({
    ...inspectedSource,
    mayPostcopy,
    prepared: { offer: options.endpoint, startOverReason },
  });
  if (options.verifies && path.route !== 'pages') refuseUndetectableMissedWrites(digests);
  const controlsSwitchover = path.route === 'pages';
  const features = { controlsSwitchover, mayPostcopy, hasDisks };
  yield* qmpSequenceSteps(vm.process, prepareStreamMigration(settings, features));
  yield* qmpSequenceSteps(
    vm.process,
    enableBitmapMigration(settings, options.launch.bitmaps, false),
  );
  const dependencies = yield* checkAndRecordRunState(
    context,
    awaitsSwitchover && needsSwitchoverAck(features),
  );
  return new StreamOutgoing(dependencies, path, digests);
}

function* openDirect(
  context: OpenOutgoingContext,
  isDestinationRamEmpty: boolean,
): Steps<DirectOutgoing> {
  const { process, memory, description } = context.vm;
  // No page is tracked before the first round, so the tracker can be set up meanwhile.
  const pendingTrackedRam = startCall<TrackedRam>((done) => memory.trackRam(done));
  let dependencies: SourceDependencies & { readonly mayRunNestedGuest: boolean };
  try {
    const nestedGuestCheck = startQmpSequenceSteps(process, checkNestingAtStart(description.name));
    yield* qmpSequenceSteps(
      process,
      prepareDirectPathMigration(context.settings, context.hasDisks),
    );
    const mayRunNestedGuest = yield* nestedGuestCheck;
    yield* qmpSequenceSteps(
      process,
      enableBitmapMigration(context.settings, context.options.launch.bitmaps, true),
    );
    dependencies = {
      ...(yield* checkAndRecordRunState(context, false)),
      mayRunNestedGuest,
    };
  } catch (error) {
    yield* closeUnusedTracking(pendingTrackedRam);
    throw error;
  }
  // With dirty bitmaps QEMU's limit no longer stands for a time, and may not be lowered.
  const hasBitmaps = context.options.launch.bitmaps.length > 0;
  const limits = hasBitmaps ? { maxDowntimeMs: UNLIMITED_DOWNTIME_MS } : context.options;
  return new DirectOutgoing(
    { ...dependencies, limits },
    yield* pendingTrackedRam,
    isDestinationRamEmpty,
  );
}

function* closeUnusedTracking(pendingTrackedRam: Steps<TrackedRam>): Steps<void> {
  try {
    const { tracker, region } = yield* pendingTrackedRam;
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
function* checkAndRecordRunState(
  context: OpenOutgoingContext,
  defersSwitchover: boolean,
): Steps<SourceDependencies> {
  const { process, files } = context.vm;
  const status = runStateOf(yield* qmpSequenceSteps(process, runCommand('query-status')));
  const refusal = refusalOfRunState(context.vm.description.name, status);
  if (refusal !== null) throw refusal;
  const isPausedByOperator = !isLiveRunState(status);
  process.recordPauseCause(pauseCauseWhileMigrating(isPausedByOperator));
  const socketPath = files.newStreamSocketPath(context.options.transferId);
  const switchoverAwaitsPause = defersSwitchover && status === 'running';
  return { ...context, socketPath, isPausedByOperator, waitsForPause: switchoverAwaitsPause };
}
