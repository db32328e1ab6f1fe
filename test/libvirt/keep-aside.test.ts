import assert from 'node:assert/strict';
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { realDomainHost } from '../../src/hypervisors/libvirt/real/host.ts';
import { DEFINITIONS_PER_DOMAIN_MAX } from '../../src/hypervisors/libvirt/real/keep-aside.ts';
import { realLocalLibvirt } from '../../src/hypervisors/libvirt/real/local-libvirt.ts';
import type { DomainSpec } from '../../src/ports/domains.ts';
import type { LibvirtConnection } from '../../src/ports/libvirt/daemon.ts';
import { type Completion, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';

const ID = { name: 'vm', uuid: '11111111-2222-4333-8444-555555555555' };
const xmlOf = (title: unknown): string => `<domain><title>${title}</title></domain>`;
const SPEC = { xml: xmlOf('logged') } as DomainSpec;

/** A host whose libvirt deletes the saved memory with a definition, as the real one does. */
function hostWithOldDefinition(t: TestContext) {
  const root = mkdtempSync(join(tmpdir(), 'dwcp-'));
  t.after(() => rmSync(root, { recursive: true }));
  const saves = join(root, 'var/lib/libvirt/qemu/save');
  mkdirSync(saves, { recursive: true });
  const warnings: string[] = [];
  const options = {
    dataDir: root,
    libvirt: { socket: join(root, 'run/libvirt/libvirt-sock') },
    logger: { warn: (_: unknown, message?: string) => void warnings.push(message ?? '') },
  };
  const undefine = (xml: string): Promise<void> => {
    const connection: Partial<LibvirtConnection> = {
      lookup: (_name, done) => done(succeeded(ID)),
      xml: (_id, _flags, done) => done(succeeded(xml)),
      undefine: (_id, done) => done(succeeded(rmSync(join(saves, 'vm.save'), { force: true }))),
      snapshots: (_id, done) => done(succeeded([])),
      close: () => {},
    };
    const connect = (done: Completion<LibvirtConnection>): void =>
      done(succeeded(connection as LibvirtConnection));
    const libvirt = realLocalLibvirt(options, {
      ...realDomainHost(options),
      daemon: { connect },
      attach: () => assert.fail(),
      retryOrphanCleanup: () => assert.fail(),
    });
    return toPromise((done) => libvirt.undefine('vm', SPEC, done));
  };
  const namedFile = (): string => /kept as ([^\s,]+)/.exec(warnings.at(-1) ?? '')?.[1] ?? '';
  return { saves, warnings, undefine, namedFile };
}

test('saved memory outlasts the definition that dwcp drops, and the log says where it is', async (t) => {
  const { saves, warnings, undefine, namedFile } = hostWithOldDefinition(t);
  writeFileSync(join(saves, 'vm.save'), 'memory');
  await undefine(SPEC.xml);
  assert.equal(warnings.length, 1);
  assert.equal(readFileSync(namedFile(), 'utf8'), 'memory');
});

test('each differing definition is kept once, privately, and only the newest ones stay', async (t) => {
  const { warnings, undefine, namedFile } = hostWithOldDefinition(t);
  await undefine(xmlOf('edited'));
  await undefine(xmlOf('edited'));
  assert.equal(warnings.length, 1);
  assert.equal(statSync(namedFile()).mode & 0o777, 0o600);
  for (let edit = 0; edit < DEFINITIONS_PER_DOMAIN_MAX; edit++) await undefine(xmlOf(edit));
  assert.equal(readdirSync(join(namedFile(), '..')).length, DEFINITIONS_PER_DOMAIN_MAX);
  assert.equal(readFileSync(namedFile(), 'utf8'), xmlOf(DEFINITIONS_PER_DOMAIN_MAX - 1));
});
