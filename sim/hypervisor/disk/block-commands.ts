/** The QMP commands of the block layer. A command that QEMU would refuse throws `ERR_DWCP_QMP`. */
import type { QmpArguments } from '../../../src/ports/vmm/process.ts';
import type { BlockLayer } from './block-layer.ts';
import { refusal, type SimBitmap } from './block-node.ts';

export type BlockCommand = (block: BlockLayer, args: QmpArguments) => unknown;

const QUERIES: Readonly<Record<string, BlockCommand>> = {
  'query-block': ({ drives }) =>
    [...drives].map(([device, node]) => ({
      device,
      qdev: `/machine/peripheral/${device}/virtio-backend`,
      removable: false,
      locked: false,
      inserted: node.describe(),
    })),
  'query-block-jobs': () => [],
  'query-named-block-nodes': ({ nodes }) =>
    nodes.flatMap((node) => [node.describe(), ...node.describeStorage()]),
  'query-blockstats': ({ drives, process }) =>
    [...drives].map(([device, node]) => {
      node.wantsLock &&= !node.access.requestLock(process);
      const stats = { wr_operations: Number(node.access.holder === process) };
      const parent = {
        'node-name': node.storageName,
        stats: { wr_highest_offset: node.highestEndBytes },
      };
      return { device, 'node-name': node.name, stats, parent };
    }),
  'human-monitor-command': (block, args) => {
    const drive = /^qemu-io (\w+) "aio_write -q 0 0"$/.exec(String(args['command-line']))?.[1];
    if (drive === undefined) throw refusal('The model knows only the empty write');
    const node = block.node(drive);
    node.wantsLock = !node.access.requestLock(block.process);
    return '';
  },
  // QEMU ends an export some time after it has answered the deletion, so the first query still lists it.
  'query-block-exports': ({ exports }) =>
    [...exports].map(([id, { node, isClosing }]) => {
      if (isClosing) exports.delete(id);
      return { id, type: 'nbd', 'node-name': node.name, 'shutting-down': isClosing };
    }),
};

const CHANGES: Readonly<Record<string, (block: BlockLayer, args: QmpArguments) => void>> = {
  'blockdev-snapshot-sync': (block, args) =>
    block.snapshot(String(args['device']), String(args['snapshot-file'])),
  'block-set-write-threshold': (block, args) => {
    block.node(String(args['node-name'])).thresholdBytes = Number(args['write-threshold']);
  },
  'block-dirty-bitmap-add': (block, { node, name }) =>
    block.node(String(node)).addBitmap(String(name)),
  'block-dirty-bitmap-disable': (block, { node, name }) => {
    idleBitmap(block, node, name).isRecording = false;
  },
  'block-dirty-bitmap-remove': (block, { node, name }) => {
    idleBitmap(block, node, name);
    block.node(String(node)).bitmaps.delete(String(name));
  },
  'block-dirty-bitmap-merge': (block, { node, target, bitmaps }) => {
    const { blocks } = idleBitmap(block, node, target);
    const sources = (bitmaps as readonly string[]).map((name) => {
      return block.node(String(node)).bitmap(name);
    });
    for (const source of sources) for (const dirty of source.blocks) blocks.add(dirty);
  },
  // The model does not roll back a transaction that fails half-way.
  transaction: (block, { actions }) => {
    for (const { type, data } of actions as readonly { type: string; data: QmpArguments }[]) {
      const action = CHANGES[type];
      if (action === undefined) throw refusal(`Parameter 'type' does not accept value '${type}'`);
      action(block, data);
    }
  },
  'nbd-server-start': (block, { addr }) => {
    if (block.serverPath !== null) throw refusal('NBD server already running');
    block.serverPath = (addr as { data: { path: string } }).data.path;
  },
  'nbd-server-stop': (block) => {
    if (block.serverPath === null) throw refusal('NBD server not running');
    block.serverPath = null;
    block.exports.clear();
  },
  'block-export-add': addExport,
  'block-export-del': ({ exports }, { id }) => {
    const found = exports.get(String(id));
    if (found === undefined || found.isClosing) throw refusal(`Export '${id}' is not found`);
    found.isClosing = true;
  },
};

/** The caller must first let the guest perform its pending writes (`catchUp`). */
export const BLOCK_COMMANDS: ReadonlyMap<string, BlockCommand> = new Map([
  ...Object.entries(QUERIES),
  ...Object.entries(CHANGES).map(([name, change]): [string, BlockCommand] => [
    name,
    (block, args) => {
      change(block, args);
      return {};
    },
  ]),
]);

function addExport(block: BlockLayer, args: QmpArguments): void {
  const id = String(args['id']);
  if (block.exports.has(id)) throw refusal(`Block export id '${id}' is already in use`);
  if (block.serverPath === null) throw refusal('NBD server not running');
  const node = block.node(String(args['node-name']));
  const bitmaps = new Map<string, SimBitmap>();
  for (const name of (args['bitmaps'] ?? []) as readonly string[]) {
    const bitmap = idleBitmap(block, node.name, name);
    if (bitmap.isRecording && !node.isReadOnly) {
      throw refusal(`Enabled bitmap '${name}' incompatible with readonly export`);
    }
    bitmaps.set(name, bitmap);
  }
  block.exports.set(id, { node, bitmaps, isClosing: false });
}

/** A bitmap that an export uses cannot be changed. */
function idleBitmap(block: BlockLayer, node: unknown, name: unknown): SimBitmap {
  const bitmap = block.node(String(node)).bitmap(String(name));
  const isBusy = [...block.exports.values()].some(({ bitmaps }) => {
    return bitmaps.get(String(name)) === bitmap;
  });
  if (isBusy) throw refusal(`Bitmap '${name}' is currently in use by another operation`);
  return bitmap;
}
