/** The `-object` options of a command line, updated for `object-add` and `object-del`. */
import { DwcpError } from '../../../util/errors.ts';
import { type CommandOption, Settings } from '../../vmm/command-line.ts';
import { childrenOf } from '../../vmm/inventory.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { isMentioned, type RunningVm } from './running-vm.ts';

export interface QemuObject {
  readonly id: string;
  readonly type: string;
}

const FILTER = ['netdev', 'queue', 'status'];
/** The objects that can be created again, with the properties that define them. */
const DEFINING_PROPERTIES: ReadonlyMap<string, readonly string[]> = new Map([
  ['iothread', []],
  ['rng-builtin', []],
  ['rng-random', ['filename']],
  ['rng-egd', ['chardev']],
  ['throttle-group', ['limits']],
  ['filter-buffer', [...FILTER, 'interval']],
  ['filter-dump', [...FILTER, 'file', 'maxlen']],
  ['filter-mirror', [...FILTER, 'outdev', 'vnet_hdr_support']],
  ['filter-redirector', [...FILTER, 'indev', 'outdev', 'vnet_hdr_support']],
  ['filter-rewriter', [...FILTER, 'vnet_hdr_support']],
]);
/** Objects that do nothing unless something else names them. */
const PASSIVE_OBJECT_TYPES = /^(?:secret|tls-|authz-|memory-backend-|pr-manager-|thread-context$)/;

export async function readObjects(qmp: QmpClient): Promise<readonly QemuObject[]> {
  const all = await childrenOf(qmp, '/objects');
  return all.map(({ path, type }) => ({ id: path.slice('/objects/'.length), type }));
}

export async function withObjects(
  options: readonly CommandOption[],
  vm: RunningVm,
): Promise<readonly CommandOption[]> {
  const objects = await readObjects(vm.qmp);
  const remainingOptions = options.filter(
    (option) => option.name !== 'object' || objects.some((object) => createsObject(option, object)),
  );
  const known = [...remainingOptions, ...vm.started];
  const added = objects.filter(
    (one) => !isImplicit(one) && !known.some((o) => createsObject(o, one)),
  );
  const filters = added.some(isFilter) ? await readFilters(vm.qmp) : new Map<string, object>();
  const order = [...filters.keys()];
  const addedOptions: CommandOption[] = [];
  for (const object of added.sort((a, b) => order.indexOf(a.id) - order.indexOf(b.id))) {
    const { id, type } = object;
    const isUsed = isMentioned(id, remainingOptions);
    if (PASSIVE_OBJECT_TYPES.test(type) && !isUsed) {
      vm.warnings.warn(`object ${id} (${type}) was added while the VM ran, and is left behind`);
      continue;
    }
    const settings = { ...(await definitionOf(vm.qmp, object)), ...filters.get(id) };
    addedOptions.push({
      name: 'object',
      value: JSON.stringify({ 'qom-type': type, id, ...settings }),
    });
  }
  return [...remainingOptions, ...addedOptions];
}

function createsObject({ name, value }: CommandOption, { id, type }: QemuObject): boolean {
  if (name !== 'object') return false;
  const settings = Settings.read(value ?? '', 'qom-type');
  // dwcp itself replaces one kind of memory backend with another.
  const isAlike = settings.get('qom-type') === type || type.startsWith('memory-backend-');
  return isAlike && settings.get('id') === id;
}

/** QEMU creates these by itself: the default RAM, such as `pc.ram`, and from 11.1 on its monitors. */
function isImplicit({ id, type }: QemuObject): boolean {
  return type.startsWith('monitor-') || (type.startsWith('memory-backend-') && id.endsWith('.ram'));
}

function isFilter({ type }: QemuObject): boolean {
  return type.startsWith('filter-');
}

/** Each network filter's place in its chain, in the order of the chains. */
async function readFilters(qmp: QmpClient): Promise<Map<string, object>> {
  const text = await qmp.ask<string>('human-monitor-command', { 'command-line': 'info network' });
  const ids = text.split('\n').map((line) => /^ +- (\S+): type=/.exec(line)?.[1]);
  const places = new Map<string, object>();
  ids.forEach((id, index) => {
    const before = ids[index - 1];
    if (id !== undefined) places.set(id, { position: before ? `id=${before}` : 'head' });
  });
  return places;
}

async function definitionOf(qmp: QmpClient, object: QemuObject): Promise<object> {
  const get = (property: string): Promise<unknown> =>
    qmp.ask('qom-get', { path: `/objects/${object.id}`, property });
  // A secret's data never goes onto a command line, which every user of a host can read.
  const isInFile = object.type === 'secret' && (await get('file')) && !(await get('keyid'));
  const properties = isInFile ? ['file', 'format'] : DEFINING_PROPERTIES.get(object.type);
  if (properties === undefined) {
    const what = `object ${object.id} (${object.type}) was added while the VM ran, and cannot be recreated at the destination`;
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
      hint: 'Remove it and whatever uses it, restart the VM with both on its command line, or run this VM under libvirt.',
    });
  }
  const pairs = await Promise.all(properties.map(async (name) => [name, await get(name)]));
  return Object.fromEntries(pairs.filter(([, value]) => value !== ''));
}
