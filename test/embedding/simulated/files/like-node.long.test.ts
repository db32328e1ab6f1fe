/** The same calls must have the same results on simulated files and on a real directory. */
import '../../../../sim/index.ts';
import assert from 'node:assert/strict';
import fs from 'node:fs';
import promises, { type FileHandle } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { buffer } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { after, test } from 'node:test';
import { fc } from '../../../util/fast-check.ts';
import { runToEnd } from '../agents.ts';

process.umask(0o022);
const top = fs.mkdtempSync(`${tmpdir()}/dwcp-files-`);
after(() => fs.rmSync(top, { recursive: true }));
const root = `${top}/root`;

type Form = 'promise' | 'callback' | 'sync' | 'handle' | 'descriptor' | 'stream';
type Step = readonly [form: Form, name: string, ...args: unknown[]];

const one = fc.constantFrom;
const under = (path: string): string => `${root}/${path}`;
const plainPath = one('a', 'b', 'd', 'e', 'd/a', 'd/b', 'd/d', 'd/d/a', 'a/a', 'e/d', 'é').map(
  under,
);
const oddPath = one('a/', 'd/', 'e/', 'd/.', 'd/../a', 'e/../a', 'd//a');
const path = fc.oneof({ arbitrary: plainPath, weight: 5 }, oddPath.map(under));
const size = one(0, 1, 7, 4_095, 4_096, 4_097, 9_000);
const position = fc.option(size);
const bytes = fc.tuple(size, fc.nat(999)).map(([length, fill]) => Buffer.alloc(length, `${fill},`));
const data = fc.oneof(bytes, one('', 'text', 'äö'));
const flag = one('r', 'r+', 'r+', 'w', 'w+', 'w+', 'wx', 'a', 'a+', 'ax+', 'as');
const some = <T>(model: { [K in keyof T]: fc.Arbitrary<T[K]> }) =>
  fc.record(model, { requiredKeys: [] });
// Node's own three forms disagree on writing nothing to a read-only file.
const writable = flag.filter((each) => each !== 'r');
const writing = some({ flag: writable, flush: fc.boolean(), mode: one(0o600, 0o777) });
const steps =
  (...forms: Form[]) =>
  (name: string, ...args: fc.Arbitrary<unknown>[]) =>
    fc.tuple(one(...forms), fc.constant(name), ...args) as fc.Arbitrary<Step>;
const byPath = steps('promise', 'callback', 'sync');
const [promised, ofHandle, ofDescriptor] = [steps('promise'), steps('handle'), steps('descriptor')];
const ofOpenFile = steps('handle', 'descriptor');

const step = fc.oneof(
  byPath('writeFile', path, data, writing),
  byPath('appendFile', path, data),
  promised('writeFile', path, fc.array(data, { maxLength: 3 }), writing),
  byPath('readFile', path, one(undefined, 'utf8', 'hex')),
  byPath('mkdir', path, one(undefined, 0o700)),
  byPath('mkdir', plainPath, fc.constant({ recursive: true })),
  byPath('readdir', path, some({ withFileTypes: fc.boolean() })),
  byPath('stat', path),
  byPath(
    'writeFile',
    one(255, 256).map((length) => under('x'.repeat(length))),
    data,
  ),
  byPath('access', path, one(undefined, fs.constants.W_OK, fs.constants.X_OK)),
  byPath('chmod', path, one(0o700, 0o755)),
  // With two things wrong at once, the error would depend on the kernel's release.
  byPath('rename', one('b', 'e').map(under), path),
  byPath('rename', plainPath, plainPath),
  promised('rm', plainPath, some({ recursive: fc.boolean(), force: fc.boolean() })),
  byPath('unlink', path),
  byPath('rmdir', path),
  byPath('copyFile', plainPath, plainPath, one(0, fs.constants.COPYFILE_EXCL)),
  byPath('truncate', path, size),
  promised('realpath', plainPath),
  steps('sync')('exists', path),
  steps('stream')('read', path, some({ start: one(0, 5), end: one(5, 5_000) })),
  steps('stream')('write', path, some({ flags: flag, start: size }), bytes),
  ofOpenFile('open', path, flag),
  ofOpenFile('open', plainPath, flag),
  ofOpenFile('write', bytes, fc.record({ position })),
  ofOpenFile('write', one('text'), position),
  ofOpenFile('writev', fc.tuple(one(Buffer.of(1)), bytes), position),
  ofOpenFile('read', size.map(Buffer.alloc), fc.record({ position })),
  ofHandle('writeFile', data),
  ofHandle('readFile'),
  ofHandle('truncate', size),
  one<Step[]>(...['sync', 'datasync', 'stat', 'close'].map((name): Step => ['handle', name])),
  ofDescriptor('ftruncate', size),
  ofDescriptor('fstat'),
);

/** Performs steps through `node:fs`, which is simulated only in an agent. */
class Player {
  #handle = {} as FileHandle;
  #fd = 0;

  async play(all: readonly Step[]): Promise<unknown[]> {
    await promises.mkdir(under('d'), { recursive: true });
    await promises.writeFile(under('a'), 'first');
    this.#handle = await promises.open(under('a'), 'r+');
    this.#fd = fs.openSync(under('a'), 'r+');
    const results: unknown[] = [];
    for (const each of all) results.push(await this.#perform(each).then(comparable, failure));
    await this.#handle.close();
    fs.closeSync(this.#fd);
    for (const name of (await promises.readdir(root, { recursive: true })).sort()) {
      const contents = await promises.readFile(under(name), 'latin1').catch(({ code }) => code);
      results.push([name, comparable(await promises.stat(under(name))), contents]);
    }
    await promises.rm(root, { recursive: true });
    return results;
  }

  async #perform([form, name, ...given]: Step): Promise<unknown> {
    const args = given.map((each) => (Buffer.isBuffer(each) ? Buffer.from(each) : each));
    const call = (owner: object, method: string, ...all: unknown[]) =>
      Reflect.apply(Reflect.get(owner, method), owner, all);
    if (form === 'promise') return call(promises, name, ...args);
    if (form === 'sync') return call(fs, `${name}Sync`, ...args);
    if (form === 'callback') {
      return new Promise((resolve, reject) => {
        const done = (error: unknown, value: unknown) => (error ? reject(error) : resolve(value));
        call(fs, name, ...args.filter((each) => each !== undefined), done);
      });
    }
    if (form === 'stream') {
      if (name === 'read') return buffer(call(fs, 'createReadStream', ...args) as fs.ReadStream);
      return pipeline([args[2]], call(fs, 'createWriteStream', ...args) as fs.WriteStream);
    }
    if (name !== 'open') {
      if (form === 'handle') return call(this.#handle, name, ...args);
      return [call(fs, `${name}Sync`, this.#fd, ...args), args[0]];
    }
    if (form === 'handle') {
      const earlier = this.#handle;
      this.#handle = (await call(promises, name, ...args)) as FileHandle;
      return earlier.close();
    }
    const earlier = this.#fd;
    this.#fd = call(fs, 'openSync', ...args) as number;
    return fs.closeSync(earlier);
  }
}

function comparable(value: unknown): unknown {
  if (value instanceof fs.Stats) return [value.mode, value.isFile() ? value.size : 'directory'];
  if (value instanceof fs.Dirent) return [value.name, value.parentPath, value.isDirectory()];
  if (Buffer.isBuffer(value)) return { bytes: value.toString('latin1') };
  if (typeof value !== 'object' || value === null) return value;
  return Object.entries(value).map(([name, each]) => [name, comparable(each)]);
}

function failure({ code, errno, syscall, path, message }: NodeJS.ErrnoException): object {
  return { code, errno, syscall, path, message };
}

test('random node:fs calls give the same results on simulated files as on a real disk', async () => {
  const program = fc.array(step, { maxLength: 80, size: 'max' });
  const property = fc.asyncProperty(program, async (all) => {
    const real = await new Player().play(all);
    let simulated: unknown[] = [];
    await runToEnd(async () => {
      simulated = await new Player().play(all);
    });
    assert.deepEqual(simulated, real);
  });
  await fc.assert(property, { seed: 1, numRuns: 60, includeErrorInReport: true });
});
