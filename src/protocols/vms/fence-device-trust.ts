/**
 * Decides when each host's fence device is tested, and whether its "off" can be believed. A device
 * that calls a running host off is wired to something else, and fencing with it would let that
 * host's VMs run twice.
 */

import type { HostRecord } from '../../ports/group/host-record.ts';
import type { PowerState } from '../../ports/vms.ts';
import type { Outcome } from '../../util/errors.ts';
import type { HostKnowledge } from './procedure.ts';

export type FenceDeviceInput = { readonly nowUs: number } & (
  | { readonly type: 'poll' }
  /** Why each device was distrusted when the agent last ran, by host. It comes first. */
  | { readonly type: 'restored'; readonly reasons: ReadonlyMap<string, string> }
  | { readonly type: 'tested'; readonly host: string; readonly outcome: Outcome<PowerState> }
);

export type FenceDeviceEffect =
  /** Answered by `tested`. */
  | { readonly type: 'test'; readonly host: string }
  /** Must be stored, or a restart during the host's outage would restore the trust. */
  | { readonly type: 'distrust'; readonly host: string; readonly reason: string }
  | { readonly type: 'trust'; readonly host: string };

interface Device {
  readonly host: string;
  /** Null until its first test since its host came up. */
  testedAtUs: number | null;
  hasFailedTest: boolean;
  /** When it reported "off" for a host that may just have lost its power. */
  doubt: { readonly sinceUs: number; readonly bootCount: number | undefined } | null;
  distrustReason: string | null;
}

interface Knowledge extends Pick<HostKnowledge, 'log' | 'isLinkUpTo'> {
  readonly hostRecordOf: (host: string) => HostRecord | null;
}

type Effects = readonly FenceDeviceEffect[];

/** The code with which a test refuses a kind of fence agent. */
const UNSUPPORTED_AGENT_CODE = 'ERR_DWCP_UNSUPPORTED';
const RETEST_INTERVAL_US = 60_000_000;
/** Clears a passing failure before its alert fires. Faster attempts could lock a BMC's account. */
const FAILED_RETEST_INTERVAL_US = 600_000_000;
/** A host's record seems younger than it is, by the time that it was in transit. */
const RECORD_TRANSIT_US = 3_000_000;

export class FenceDeviceTrust {
  readonly #knowledge: Knowledge;
  readonly #monitorMs: () => number;
  readonly #devices: ReadonlyMap<string, Device>;
  #phase: 'restoring' | 'idle' | 'testing' = 'restoring';

  constructor(knowledge: Knowledge, hosts: readonly string[], monitorMs: () => number) {
    this.#knowledge = knowledge;
    this.#monitorMs = monitorMs;
    const untested = { testedAtUs: null, hasFailedTest: false, doubt: null, distrustReason: null };
    this.#devices = new Map(hosts.map((host) => [host, { host, ...untested }]));
  }

  /** Why each distrusted device is, by host. */
  get distrustReasons(): ReadonlyMap<string, string> {
    const devices = [...this.#devices.values()];
    return new Map(
      devices.flatMap(({ host, distrustReason }) =>
        distrustReason === null ? [] : [[host, distrustReason]],
      ),
    );
  }

  /** Why the host's device must not be used for fencing, or null. */
  objectionTo(host: string): string | null {
    const device = this.#devices.get(host);
    if (device === undefined) return null;
    return this.#phase === 'restoring' ? 'the agent is still starting' : device.distrustReason;
  }

  step(input: FenceDeviceInput): Effects {
    if (input.type === 'restored') {
      for (const device of this.#devices.values())
        device.distrustReason = input.reasons.get(device.host) ?? null;
    }
    if (input.type !== 'poll') this.#phase = 'idle';
    if (this.#phase === 'restoring') return [];
    const tested = input.type === 'tested' ? this.#onTested(input) : [];
    const devices = [...this.#devices.values()];
    const reviewed = devices.flatMap((device) => this.#review(device, input.nowUs));
    return [...tested, ...reviewed, ...this.#beginDueTest(input.nowUs)];
  }

  #onTested({ host, outcome, nowUs }: FenceDeviceInput & { readonly type: 'tested' }): Effects {
    const device = this.#devices.get(host);
    if (device === undefined) return [];
    device.testedAtUs = nowUs;
    device.hasFailedTest = !outcome.ok;
    return this.#judge(device, outcome, nowUs);
  }

  #testDueUs({ testedAtUs, hasFailedTest, distrustReason, doubt }: Device): number {
    if (testedAtUs === null) return 0;
    const isSuspect = distrustReason !== null || doubt !== null;
    const waitUs = Math.min(
      this.#monitorMs() * 1000 || Number.POSITIVE_INFINITY,
      isSuspect ? RETEST_INTERVAL_US : Number.POSITIVE_INFINITY,
      hasFailedTest ? FAILED_RETEST_INTERVAL_US : Number.POSITIVE_INFINITY,
    );
    return testedAtUs + waitUs;
  }

  #judge(device: Device, outcome: Outcome<PowerState>, nowUs: number): Effects {
    const { host } = device;
    if (!outcome.ok) {
      const { code, message } = outcome.error;
      return code === UNSUPPORTED_AGENT_CODE ? distrust(device, message) : [];
    }
    if (outcome.value === 'on') return this.#isUp(host) ? trust(device) : [];
    // A link outlives its host by seconds, so only a record that the host writes later disproves "off".
    device.doubt ??= { sinceUs: nowUs, bootCount: this.#bootCountOf(host) };
    return [];
  }

  #review(device: Device, nowUs: number): Effects {
    const { host, doubt } = device;
    const hasRebooted = doubt !== null && doubt.bootCount !== this.#bootCountOf(host);
    if (!this.#isUp(host) || hasRebooted) {
      device.doubt = null;
      // Cables change while a host is down, so it is tested as soon as it is back.
      device.testedAtUs = null;
    }
    if (device.doubt === null) return [];
    const ageMs = this.#knowledge.hostRecordOf(host)?.ageMs ?? Number.POSITIVE_INFINITY;
    const hasRunSince = nowUs - ageMs * 1000 > device.doubt.sinceUs + RECORD_TRANSIT_US;
    return hasRunSince ? distrust(device, falseOffReason(host)) : [];
  }

  #beginDueTest(nowUs: number): Effects {
    if (this.#phase === 'testing') return [];
    const [device] = [...this.#devices.values()]
      .filter((each) => this.#testDueUs(each) <= nowUs && this.#isUp(each.host))
      .sort((one, other) => this.#testDueUs(one) - this.#testDueUs(other));
    if (device === undefined) return [];
    this.#phase = 'testing';
    return [{ type: 'test', host: device.host }];
  }

  /** A large cluster does not link all hosts. */
  #isUp(host: string): boolean {
    const { isLinkUpTo, hostRecordOf } = this.#knowledge;
    return isLinkUpTo(host) || hostRecordOf(host)?.isStale === false;
  }

  #bootCountOf(host: string): number | undefined {
    return this.#knowledge.log().lastBootOf(host)?.bootCount;
  }
}

function trust(device: Device): Effects {
  const wasDistrusted = device.distrustReason !== null;
  device.doubt = null;
  device.distrustReason = null;
  return wasDistrusted ? [{ type: 'trust', host: device.host }] : [];
}

function distrust(device: Device, reason: string): Effects {
  const isNews = device.distrustReason !== reason;
  device.doubt = null;
  device.distrustReason = reason;
  return isNews ? [{ type: 'distrust', host: device.host, reason }] : [];
}

function falseOffReason(host: string): string {
  return `its fence device reported "off" while ${host} was running`;
}
