/** Thousands of domains: they fit, each is parsed once, and no turn does more than a few of them. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { AppliedLog } from '../../src/actors/consensus/applied-log.ts';
import { Shelf } from '../../src/actors/consensus/shelf.ts';
import {
  DEFINITION_DOCUMENT_KIND,
  type Definition,
} from '../../src/actors/definitions/definition.ts';
import { Drains } from '../../src/actors/placement/drains.ts';
import { type BackupDependencies, Backups } from '../../src/actors/recovery/backups.ts';
import { type DomainDependencies, HostDomains } from '../../src/actors/vms/domains/domains.ts';
import { vmFactsFromXml } from '../../src/protocols/libvirt/definition.ts';
import { quotaBytes } from '../../src/protocols/ownership/quota.ts';
import { buildStartNonce } from '../../src/protocols/ownership/start-nonce.ts';
import { sha256Hex } from '../../src/system/sha256.ts';
import { type Completion, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { type InterruptibleWork, runInSlices } from '../../src/util/slices.ts';
import { runStepsWithoutClock } from '../../src/util/steps.ts';

const HEAD = '<domain><memory>1024</memory><vcpu>2</vcpu>';

function domain(at: number, sizeBytes = 8_192): Definition {
  const uuid = `00000000-0000-4000-8000-${String(at).padStart(12, '0')}`;
  const disk = `<disk><source file='/vms/${at}'/></disk>`;
  const xml = `${HEAD}<devices>${disk}</devices>${' '.repeat(sizeBytes)}</domain>`;
  const spec = { uuid, xml, sharedDisks: [], host: 'a', epoch: 0, isSaved: false };
  return { spec: { kind: 'libvirt', ...spec }, images: null };
}

/** A cluster of one host. Each look at its clock takes 0.1 ms, so a slice has 50 steps. */
class Host {
  readonly applied = new AppliedLog({ initialVoters: ['a'] }, () => {});
  readonly machine = this.applied.machine;
  readonly dependencies: BackupDependencies;
  readonly definitions: Shelf<Definition>;
  readonly backups: Backups;
  readonly domains: HostDomains;

  constructor(identity: string) {
    const { applied, machine } = this;
    machine.apply({ type: 'begin', host: 'a', bootCount: 1, nonce: buildStartNonce('a', '1') });
    machine.apply({ type: 'upgrade', host: 'a', identity: identity.repeat(32) });
    applied.activeStateHooks().onApplied(2);
    let nowUs = 0;
    const setTimer = (_: number, fire: () => void) => {
      const timer = setImmediate(fire);
      return { cancel: () => clearImmediate(timer) };
    };
    this.dependencies = {
      self: 'a',
      applied,
      ownership: {
        propose: ([command], _, done) =>
          void setImmediate(() => done(succeeded(machine.apply(command)))),
      },
      clock: { nowUs: () => (nowUs += 100), wallMs: () => 0, setTimer },
      digest: sha256Hex,
      wallMs: () => 0,
      lastImageEpoch: () => 0,
    };
    this.definitions = new Shelf(this.dependencies, DEFINITION_DOCUMENT_KIND);
    this.backups = new Backups(this.dependencies);
    const { definitions } = this;
    const ownership = {
      get: (vm: string) => machine.get(vm),
      history: (vm: string) => machine.histories.get(vm),
    };
    const dependencies = { definitions, ports: {}, ownership };
    this.domains = new HostDomains(dependencies as unknown as DomainDependencies);
  }

  put(at: number, definition = domain(at)): Promise<void> {
    return toPromise((done) => this.definitions.put(`vm-${at}`, definition, done));
  }

  async putMany(count: number, sizeBytes?: number): Promise<void> {
    await Promise.all(
      Array.from({ length: count }, (_, at) => this.put(at, domain(at, sizeBytes))),
    );
  }

  run<T>(work: InterruptibleWork<T>): Promise<T> {
    return toPromise((done) =>
      runStepsWithoutClock(runInSlices(this.dependencies.clock, work), done),
    );
  }

  async restoreFrom(other: Host): Promise<number> {
    const { parts: dependencies } = await toPromise<{ parts: readonly string[] }>((done) =>
      other.backups.takeBackupInParts(done),
    );
    const { restored } = await toPromise<{ restored: readonly string[] }>((done) =>
      this.backups.restore(dependencies, null, done),
    );
    return restored.length;
  }
}

/** Counts the characters that `JSON` reads and writes: in all, and in the busiest turn. */
function countJson(context: TestContext): { chars: number; mostInTurn: number } {
  const { parse, stringify } = JSON;
  const counts = { chars: 0, mostInTurn: 0 };
  let inTurn = 0;
  const count = (text: string): string => {
    if (inTurn === 0) setImmediate(() => (inTurn = 0));
    inTurn += text.length;
    counts.chars += text.length;
    counts.mostInTurn = Math.max(counts.mostInTurn, inTurn);
    return text;
  };
  JSON.parse = (text) => parse(count(text));
  JSON.stringify = (value, _, indent) => count(stringify(value, null, indent));
  context.after(() => Object.assign(JSON, { parse, stringify }));
  return counts;
}

test('5,000 domain definitions of 8 KiB fit in a cluster, and are backed up, restored and listed in slices', async (context) => {
  const [old, host] = [new Host('a'), new Host('b')];
  await old.putMany(5_000);
  const counts = countJson(context);
  assert.equal(await host.restoreFrom(old), 5_000);
  const listed = await host.run(host.domains.summaries());
  assert.deepEqual([listed.length, listed[0]?.memoryBytes], [5_000, 2 ** 20]);
  assert.ok(counts.mostInTurn < 2 * 2 ** 20, `${counts.mostInTurn} characters in one turn`);
  assert.equal(
    host.domains.domainKnowledge.get('vm-4999')?.spec.xml,
    old.domains.domainKnowledge.get('vm-4999')?.spec.xml,
  );
});

test('each revision of a domain definition is parsed only once, even when several document stores read it', async (context) => {
  const host = new Host('a');
  await host.putMany(20, 0);
  await host.run(host.domains.preparseDomainXml());
  const all = host.domains.all();
  const counts = countJson(context);
  for (const [, { spec }] of all) {
    Object.defineProperty(spec, 'xml', { get: () => assert.fail('its XML is read again') });
  }
  assert.equal(new Shelf(host.dependencies, DEFINITION_DOCUMENT_KIND).all().size, 20);
  assert.equal(counts.chars, 0);
  await toPromise((done) => new Drains(host.dependencies).drain('a', done));
  assert.equal(host.domains.all(), all);

  await host.put(7, domain(70, 0));
  const listed = await host.run(host.domains.list());
  assert.equal(listed.length, 20);
  assert.deepEqual(listed.find(({ vm }) => vm === 'vm-7')?.spec.localDisks, ['/vms/70']);
  const uuidOf = (at: number): string => `00000000-0000-4000-8000-${String(at).padStart(12, '0')}`;
  assert.deepEqual(
    [70, 7].map((at) => host.domains.domainKnowledge.vmOfUuid(uuidOf(at))),
    ['vm-7', null],
  );
});

test("a domain's sizes are parsed wherever they appear in its XML", () => {
  const sizes = '<memory>4</memory><vcpu>2</vcpu>';
  const decoy = '<metadata><memory>9</memory><vcpu>9</vcpu><devices></devices></metadata>';
  const bodies = [`${sizes}<devices></devices>`, `<devices></devices>${sizes}`, decoy + sizes];
  for (const body of [...bodies, `<!-- <devices> -->${sizes}`]) {
    const { memoryBytes, cpus } = vmFactsFromXml('vm', `<domain>${body}</domain>`);
    assert.deepEqual([memoryBytes, cpus], [4_096, 2], body);
  }
});

test('a cluster whose state is full rejects new VMs, but still allows maintenance, a restore and a drain', async () => {
  const [old, host] = [new Host('a'), new Host('b')];
  const refused = { code: 'ERR_DWCP_LIMIT', message: /limit of VM definitions and rules, 64 MiB$/ };
  await assert.rejects(old.putMany(1_000, 120_000), refused);
  await toPromise((done) => old.definitions.catchUp(done));
  assert.ok(old.machine.documents.sizeBytes <= quotaBytes('operator', 'raft'));
  await assert.rejects(async () => {
    for (let at = 1_000; ; at += 1) await old.put(at, domain(at, 0));
  }, refused);

  const { spec } = domain(0, 130_000);
  assert.equal(spec.kind, 'libvirt');
  const edit = { type: 'putDomain', domain: { spec, autostart: false } } as const;
  await toPromise((done: Completion<unknown>) => old.domains.perform('vm-0', edit, done));
  assert.equal(await host.restoreFrom(old), old.definitions.all().size);

  const availableBytes = quotaBytes('restore', 'raft') - host.machine.documents.sizeBytes;
  host.machine.documents.overwrite('filler', 'x'.repeat(availableBytes));
  await toPromise((done) => new Drains(host.dependencies).drain('a', done));
  await toPromise((done) => host.backups.confirmVmsAreOff(['vm-0'], done));
});
