/**
 * Opens the outgoing migration of a QEMU VM. `chooseDataPath` decides whether dwcp copies the RAM
 * itself or QEMU sends it in its migration stream.
 */

import type { OutgoingMigration, OutgoingOptions } from '../../../ports/hypervisor.ts';
import type { DedicatedConnection } from '../../../ports/transport.ts';
import type { MigrationSettings } from '../../../ports/vmm/process.ts';
import type { RamDigestsWithCoverage, TrackedRam } from '../../../ports/vmm/ram.ts';
import {
  type CarriedBitmaps,
  enableBitmapMigration,
  parseCarriedBitmaps,
} from '../../../protocols/qemu/source/carried-bitmaps.ts';
import { decodeQemuEndpoint } from '../../../protocols/vmm/endpoint.ts';
import { runCommand } from '../../../protocols/vmm/qmp-sequence.ts';
import { needsSwitchoverAck } from '../../../protocols/vmm/settings.ts';
import {
  chooseDataPath,
  type DataPath,
  type DataPathFacts,
  stagingBytesFor,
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
import { call, runSteps, type Steps, startCall } from '../../../util/steps.ts';
import { qmpSequenceSteps, startQmpSequenceSteps } from '../../vmm/run-qmp-sequence.ts';
import { linkEncodingState, openDedicatedConnection } from './dedicated.ts';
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
  /** QEMU can be asked to leave the time of the switchover to dwcp. */
  readonly canDeferSwitchover: boolean;
}

export function* openOutgoing(
  vm: SourceVm,
  inspectedSource: InspectedSource,
  options: OutgoingOptions,
): Steps<OutgoingMigration> {
  const memory = openMemoryTransfer(vm, inspectedSource, options);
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

/** A destination that has not confirmed the bitmaps has not checked that it can take them. */
function confirmedBitmapsOf({ launch, honoured = [] }: OutgoingOptions): readonly CarriedBitmaps[] {
  return honoured.includes('bitmaps') ? parseCarriedBitmaps(launch) : [];
}

function* openMemoryTransfer(
  vm: SourceVm,
  { settings, ...inspectedSource }: InspectedSource,
  options: OutgoingOptions,
): Steps<OutgoingMigration> {
  const { mayPostcopy = false } = options;
  const { name, machine } = vm.description;
  const offer = decodeQemuEndpoint(options.endpoint).memory;
  const pendingNoMigrationCheck = startQmpSequenceSteps(vm.process, checkNoMigration(name));
  const stopDeduplication = yield* call<() => void>((done) =>
    vm.memory.enableSharedDiskReferences(options, done),
  );
  try {
    yield* pendingNoMigrationCheck;
    const capabilities = Object.keys(settings.capabilities);
    const args = vm.inspector.commandLine();
    const { dedicated = null } = options.link;
    const dataPathFacts = {
      offer,
      ...linkEncodingState(options),
      isPlainTcp: dedicated !== null,
      isBenchmarkBaseline: options.profile === 'v1',
      copiesDisks: hasDisks(options),
      hasBitmaps: confirmedBitmapsOf(options).length > 0,
      stagingBytes: stagingBytesFor(offer, options.digestKey),
      awaitsSwitchover: waitsForSwitchoverAck(capabilities, machine['machine'] ?? '', args),
    };
    const choosePath = (previousFailure: string | null): DataPath =>
      chooseDataPath({
        ...inspectedSource,
        mayPostcopy,
        prepared: { ...dataPathFacts, previousFailure },
      });
    const { startOverReason: restartReason } = options;
    const path = choosePath(
      restartReason === undefined ? null : `the copy started over, because ${restartReason}`,
    );
    const context = {
      vm,
      options,
      settings,
      stopDeduplication,
      hasDisks: hasDisks(options),
      canDeferSwitchover: dataPathFacts.awaitsSwitchover,
    };
    if (dedicated !== null && path.ticket !== undefined) {
      // Only dwcp's pipeline can send the writes that QEMU misses.
      if (vm.memory.mayMissWrites && (yield* call(vm.memory.mayMissWrites))) {
        const why = 'no dedicated connection, because this QEMU misses writes without KVM';
        return yield* openStream(context, choosePath(why), null);
      }
      const connectOutcome = yield* openDedicatedConnection(vm.process, dedicated, path.ticket);
      if (connectOutcome.ok) return yield* openStream(context, path, connectOutcome.value);
      const fallbackPath = choosePath(`no dedicated connection: ${connectOutcome.error.message}`);
      return yield* openStream(context, fallbackPath, null);
    }
    if (path.memory.dataPath === 'stream') return yield* openStream(context, path, null);
    return yield* openDirect(context, offer.path === 'direct' && offer.isEmpty);
  } catch (error) {
    stopDeduplication();
    throw error;
  }
}

function* openStream(
  context: OpenOutgoingContext,
  path: DataPath,
  connection: DedicatedConnection | null,
): Steps<StreamOutgoing> {
  const { hasDisks } = context;
  const { process, memory } = context.vm;
  const { mayThrottle = false, mayPostcopy = false, digestKey } = context.options;
  try {
    const controlsSwitchover = path.route !== 'whole';
    const features = { controlsSwitchover, mayThrottle, mayPostcopy, hasDisks };
    yield* qmpSequenceSteps(process, prepareStreamMigration(context.settings, features));
    yield* qmpSequenceSteps(
      process,
      enableBitmapMigration(context.settings, confirmedBitmapsOf(context.options), false),
    );
    const digests = yield* call<RamDigestsWithCoverage>((done) =>
      memory.openDigests(digestKey, done),
    );
    if (context.options.verifies) requireVerifiableRam(digests, path);
    const dependencies = yield* checkAndRecordRunState(
      context,
      context.canDeferSwitchover && needsSwitchoverAck(features),
    );
    return new StreamOutgoing(dependencies, path, digests, connection);
  } catch (error) {
    connection?.close();
    throw error;
  }
}

function requireVerifiableRam(
  { blocks = [] }: RamDigestsWithCoverage,
  { route, memory }: DataPath,
): void {
  if (blocks.length === 0 || route === 'pages') return;
  const what = `the RAM of several NUMA nodes cannot be verified in an unparsed stream (${memory.reason})`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint: 'Migrate with --verify off.' });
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
      enableBitmapMigration(context.settings, confirmedBitmapsOf(context.options), true),
    );
    dependencies = {
      ...(yield* checkAndRecordRunState(context, false)),
      mayRunNestedGuest,
    };
  } catch (error) {
    yield* closeUnusedTracking(pendingTrackedRam);
    throw error;
  }
  return new DirectOutgoing(dependencies, yield* pendingTrackedRam, isDestinationRamEmpty);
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
