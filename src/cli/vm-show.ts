/** `dwcp vm show`: one VM on one page. */

import type { VmDetails } from '../agent/vm-details.ts';
import { eventColumns } from '../protocols/events/wording.ts';
import { printable } from '../util/printable.ts';
import { shell, shellQuote } from '../util/shell.ts';
import { formatBytes } from '../util/units.ts';
import { type ConnectionOptions, withAgent } from './agent-connection.ts';
import { EVENT_HEADER, eventRow } from './event-display.ts';
import { formatTable, printResult } from './output.ts';
import { describeRules } from './vm-rules.ts';

const LABEL_WIDTH = 11;

export async function showVm(vm: string, options: ConnectionOptions): Promise<void> {
  const { json } = await withAgent(options, (client) =>
    client.call('showVm', { vm, allKinds: true }),
  );
  const details: VmDetails = JSON.parse(json);
  printResult(options, details, describeVm(details));
}

export function describeVm(vm: VmDetails): string {
  const facts = factsOf(vm).flatMap(([label, values]) =>
    values.map((value, at) => (at === 0 ? label : '').padEnd(LABEL_WIDTH) + printable(value, ' ')),
  );
  const sections = [
    facts,
    vm.events.length > 0 ? [formatTable(EVENT_HEADER, vm.events.map(eventRow))] : [],
    definitionLines(vm).map((line) => printable(line, ' ')),
    vm.isCurrent ? [] : ['this host has no quorum, so this may be out of date'],
  ];
  return sections.flatMap((lines) => (lines.length > 0 ? lines.join('\n') : [])).join('\n\n');
}

function factsOf(vm: VmDetails): readonly (readonly [label: string, values: readonly string[]])[] {
  const orNone = (values: readonly string[]): readonly string[] =>
    values.length > 0 ? values : [vm.definition === null ? 'not known' : 'none'];
  const words = (...parts: readonly (string | false | null | undefined)[]): string =>
    parts.filter(Boolean).join(', ');
  const { survival, memoryBytes, cpus } = vm;
  return [
    ['name', [vm.name]],
    ['state', [words(vm.state, vm.isUnconfirmed && 'unconfirmed'), ...reasonsOf(vm)]],
    ['host', [describeHost(vm)]],
    [
      'kind',
      [
        words(
          vm.kind,
          memoryBytes !== null && formatBytes(memoryBytes),
          cpus !== null && `${cpus} vCPU`,
        ),
      ],
    ],
    ['autostart', [vm.autostart ? 'yes' : 'no']],
    [
      'failover',
      survival ? [survival.summary, survival.obstacle ?? [], survival.risk ?? []].flat() : ['-'],
    ],
    ['disks', orNone(vm.disks.map((disk) => words(disk.name, disk.source, disk.access)))],
    ['networks', orNone(vm.networks.map((nic) => words(nic.source, nic.model, nic.mac)))],
    ['console', vm.consoles ?? ['-']],
    ['rules', [vm.rules === null ? 'none' : describeRules(vm.rules)]],
  ];
}

function describeHost({ host, movingTo, lastHost }: VmDetails): string {
  if (host !== null) return movingTo === null ? host : `${host}, migrating to ${movingTo}`;
  return lastHost === undefined ? 'none' : `none; last on ${lastHost}`;
}

/** Why the VM is in its state. */
function reasonsOf({ state, host, waitsFor, problems = [], events }: VmDetails): readonly string[] {
  const reasons = [waitsFor ?? [], problems.map(({ text }) => text)].flat();
  if (reasons.length > 0) return reasons;
  if (state === 'unreachable') return [`${host} does not answer, and the VM may still run there`];
  if (state === 'deleted')
    return ['libvirt no longer has it; "vm start" brings it back, and "vm undefine" forgets it'];
  const stop = events.findLast(({ kind }) => kind === 'stop' || kind === 'start');
  if (stop === undefined || (state !== 'stopped' && state !== 'off')) return [];
  const { what, by, why } = eventColumns(stop);
  return [[by ? `${what} by ${by}` : what, why].filter(Boolean).join(': ')];
}

function definitionLines({ name, definition }: VmDetails): readonly string[] {
  if (definition === null) return ['the cluster has no definition of this VM'];
  if (definition.kind === 'libvirt')
    return [`its XML: ${shell`dwcp vm show ${name} --json`} | jq -r .definition.xml`];
  if (definition.kind === 'memory') return [];
  // One option a line.
  const words = definition.args.map(
    (arg) => (arg.startsWith('-') ? '\n  ' : ' ') + shellQuote(printable(arg)),
  );
  return `QEMU's arguments:${words.join('')}`.split('\n');
}
