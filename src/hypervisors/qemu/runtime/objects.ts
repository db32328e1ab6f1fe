/** The `-object` options of a command line, updated for `object-add` and `object-del`. */
import { DwcpError } from '../../../util/errors.ts';
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';
import { qomChildrenOf } from '../../vmm/inventory.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { isNamedInOptions, type RunningVm } from './running-vm.ts';

export interface QemuObject {
  readonly id: string;
  readonly type: string;
}

const FILTER_PROPERTIES = ['netdev', 'queue', 'status'];
/** The objects that can be created again, with the properties that define them. */
const CREATION_PROPERTIES_BY_TYPE: ReadonlyMap<string, readonly string[]> = new Map([
  ['iothread', []],
  ['rng-builtin', []],
  ['rng-random', ['filename']],
  ['rng-egd', ['chardev']],
  ['throttle-group', ['limits']],
  ['filter-buffer', [...FILTER_PROPERTIES, 'interval']],
  ['filter-dump', [...FILTER_PROPERTIES, 'file', 'maxlen']],
  ['filter-mirror', [...FILTER_PROPERTIES, 'outdev', 'vnet_hdr_support']],
  ['filter-redirector', [...FILTER_PROPERTIES, 'indev', 'outdev', 'vnet_hdr_support']],
  ['filter-rewriter', [...FILTER_PROPERTIES, 'vnet_hdr_support']],
]);
/** Objects that do nothing unless something else names them. */
const INERT_UNLESS_REFERENCED_TYPES =
  /^(?:secret|tls-|authz-|memory-backend-|pr-manager-|thread-context$)/;

export async function readObjects(qmp: QmpClient): Promise<readonly QemuObject[]> {
  const all = await qomChildrenOf(qmp, '/objects');
  return all.map(({ path, type }) => ({ id: path.slice('/objects/'.length), type }));
}

export async function withCurrentObjects(
  options: readonly CommandOption[],
  vm: RunningVm,
): Promise<readonly CommandOption[]> {
  const objects = await readObjects(vm.qmp);
  const remainingOptions = options.filter(
    (option) => option.name !== 'object' || objects.some((object) => createsObject(option, object)),
  );
  const remainingAndStartupOptions = [...remainingOptions, ...vm.startupOptions];
  const added = objects.filter(
    (one) =>
      !isCreatedByQemu(one) &&
      !remainingAndStartupOptions.some((option) => createsObject(option, one)),
  );
  const filterPositions = added.some(isFilter)
    ? await readFilterPositions(vm.qmp)
    : new Map<string, object>();
  const filterOrder = [...filterPositions.keys()];
  const addedOptions: CommandOption[] = [];
  for (const object of added.sort(
    (a, b) => filterOrder.indexOf(a.id) - filterOrder.indexOf(b.id),
  )) {
    const { id, type } = object;
    const isUsed = isNamedInOptions(id, remainingOptions);
    if (INERT_UNLESS_REFERENCED_TYPES.test(type) && !isUsed) {
      vm.warnings.warn(`object ${id} (${type}) was added while the VM ran, and is left behind`);
      continue;
    }
    const settings = {
      ...(await readCreationProperties(vm.qmp, object)),
      ...filterPositions.get(id),
    };
    addedOptions.push({
      name: 'object',
      value: JSON.stringify({ 'qom-type': type, id, ...settings }),
    });
  }
  return [...remainingOptions, ...addedOptions];
}

function createsObject({ name, value }: CommandOption, { id, type }: QemuObject): boolean {
  if (name !== 'object') return false;
  const settings = OptionSettings.read(value ?? '', 'qom-type');
  // dwcp itself replaces one kind of memory backend with another.
  const isSameType = settings.get('qom-type') === type || type.startsWith('memory-backend-');
  return isSameType && settings.get('id') === id;
}

/** QEMU creates these by itself: the default RAM, such as `pc.ram`, and from 11.1 on its monitors. */
function isCreatedByQemu({ id, type }: QemuObject): boolean {
  return type.startsWith('monitor-') || (type.startsWith('memory-backend-') && id.endsWith('.ram'));
}

function isFilter({ type }: QemuObject): boolean {
  return type.startsWith('filter-');
}

/** Each network filter's place in its chain, in the order of the chains. */
async function readFilterPositions(qmp: QmpClient): Promise<Map<string, object>> {
  const text = await qmp.ask<string>('human-monitor-command', { 'command-line': 'info network' });
  const ids = text.split('\n').map((line) => /^ +- (\S+): type=/.exec(line)?.[1]);
  const positionByFilterId = new Map<string, object>();
  ids.forEach((id, index) => {
    const previousId = ids[index - 1];
    if (id !== undefined)
      positionByFilterId.set(id, { position: previousId ? `id=${previousId}` : 'head' });
  });
  return positionByFilterId;
}

async function readCreationProperties(qmp: QmpClient, object: QemuObject): Promise<object> {
  const get = (property: string): Promise<unknown> =>
    qmp.ask('qom-get', { path: `/objects/${object.id}`, property });
  // A secret's data never goes onto a command line, which every user of a host can read.
  const isFileSecret = object.type === 'secret' && (await get('file')) && !(await get('keyid'));
  const properties = isFileSecret
    ? ['file', 'format']
    : CREATION_PROPERTIES_BY_TYPE.get(object.type);
  if (properties === undefined) {
    const what = `object ${object.id} (${object.type}) was added while the VM ran, and cannot be recreated at the destination`;
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
      hint: 'Remove it and whatever uses it, restart the VM with both on its command line, or run this VM under libvirt.',
    });
  }
  const pairs = await Promise.all(properties.map(async (name) => [name, await get(name)]));
  return Object.fromEntries(pairs.filter(([, value]) => value !== ''));
}
