import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ListedDomain } from '../../../src/ports/domains.ts';
import { consoleUrlsOf } from '../../../src/protocols/libvirt/consoles.ts';
import { parseXml } from '../../../src/protocols/libvirt/xml.ts';
import { AdoptDomain } from '../../../src/protocols/vms/domains/adopt.ts';
import { DomainDiscovery } from '../../../src/protocols/vms/domains/discovery.ts';
import { UnmanagedDomains } from '../../../src/protocols/vms/domains/unmanaged.ts';
import { DwcpError, type ErrorCode, failed } from '../../../src/util/errors.ts';
import { BEGIN, DONE, Scene, steps } from '../vms/scene.ts';

const uuid = '11111111-2222-4333-8444-555555555555';
const DOMAIN: ListedDomain = { name: 'd', uuid, state: 'running' };
const OFF: ListedDomain = { ...DOMAIN, state: 'off' };

class Discovery {
  readonly scene = new Scene();
  readonly known = { ...this.scene.known, isDefined: (vm: string) => this.scene.domains.has(vm) };
  readonly core = new DomainDiscovery(this.known);

  constructor() {
    for (const host of ['a', 'b']) this.scene.log.apply({ type: 'join', host });
    this.scene.dead = [];
    this.scene.settings = { ...this.scene.settings, 'libvirt.adopt': true };
  }

  /** Lists the domain every 2 s, and fails each task. Returns the seconds at which one began. */
  attempts(domain: ListedDomain, untilSec: number, code: ErrorCode = 'ERR_DWCP_GUEST_STATE') {
    const seconds: number[] = [];
    for (let second = 0; second <= untilSec; second += 2) {
      const nowUs = second * 1e6;
      for (const effect of this.core.step({ type: 'listed', domains: [domain], nowUs })) {
        if (!('key' in effect)) continue;
        seconds.push(second);
        const outcome = failed(new DwcpError(code, 'it has snapshots'));
        this.core.step({ type: 'ended', key: effect.key, outcome, nowUs });
      }
    }
    return seconds;
  }

  get listed() {
    return new UnmanagedDomains(this.known, this.core.report).list();
  }
}

test('a refused adoption is repeated ever more rarely, but one that only had to wait every few seconds', () => {
  assert.deepEqual(new Discovery().attempts(DOMAIN, 200), [2, 8, 28, 108]);
  assert.deepEqual(new Discovery().attempts(DOMAIN, 20, 'ERR_DWCP_GUEST_BUSY'), [2, 8, 14, 20]);
});

test('no adoption is tried of a domain that is transient, badly named, or runs on another host', () => {
  for (const [domain, reason] of [
    [{ ...DOMAIN, isTransient: true }, /transient/],
    [{ ...DOMAIN, name: 'x'.repeat(241), uuid: uuid.replace('1', '2') }, /a VM needs a name/],
    [{ ...DOMAIN, name: 'v', uuid: uuid.replace('1', '2') }, /another VM of this name/],
    [OFF, /b has this domain too/],
    [DOMAIN, /b has this domain too/],
  ] as const) {
    const discovery = new Discovery();
    discovery.scene.reports.set('b', [DOMAIN]);
    assert.deepEqual(discovery.attempts(domain, 10), []);
    assert.match(discovery.listed[0]?.reason ?? '', reason);
  }
});

test('a running domain is tried although another host still defines it', () => {
  const discovery = new Discovery();
  discovery.scene.reports.set('b', [OFF]);
  assert.deepEqual(discovery.attempts(DOMAIN, 2), [2]);
});

test('an automatic adoption gives way to a release that came first', () => {
  const { scene, known } = new Discovery();
  scene.exemptions.set(uuid, { name: null });
  const flags = { isActive: true, autostart: false, isSaved: false };
  const domain = {
    uuid,
    xml: '<domain/>',
    ...flags,
    snapshots: { ok: true, value: undefined },
  } as const;
  const adopt = new AdoptDomain({ name: 'd', isAutomatic: true }, known);
  assert.deepEqual(steps(adopt, BEGIN, DONE, DONE, { type: 'domainRead', domain }), [
    'catchUp',
    'requireSettledDomain',
    'readDomain',
    'ok',
  ]);
});

test('a definition that stayed behind is reported only after libvirt has refused to remove it', () => {
  const discovery = new Discovery();
  const spec = { uuid, xml: '', sharedDisks: [], host: 'b', epoch: 0, isSaved: false };
  discovery.scene.domains.set('d', { spec: { kind: 'libvirt', ...spec }, autostart: false });
  assert.deepEqual(discovery.attempts(OFF, 0), [0]);
  assert.equal(discovery.listed.length, 0);
  discovery.attempts(OFF, 0);
  assert.equal(discovery.listed[0]?.isLeftover, true);
  assert.match(discovery.listed[0]?.reason ?? '', /it has snapshots.* on a: virsh undefine d /);
});

test("a domain's consoles are read from its live XML", () => {
  const xml = `<domain><devices>
    <graphics type='vnc' port='5901' websocket='5700'><listen type='address' address='::1'/></graphics>
    <graphics type='spice' port='5902' tlsPort='5903' listen='10.0.0.2'/>
    <graphics type='vnc'><listen type='socket' socket='/run/vnc'/></graphics>
    <graphics type='spice'><listen type='none'/></graphics><graphics type='egl-headless'/>
  </devices></domain>`;
  assert.deepEqual(consoleUrlsOf(parseXml(xml)), [
    'vnc://[::1]:5901',
    'ws://[::1]:5700',
    'spice://10.0.0.2:5902',
    'spice+tls://10.0.0.2:5903',
    'vnc+unix:///run/vnc',
  ]);
});
