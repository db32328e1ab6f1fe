/**
 * Runs the real membership and record protocols on simulated hosts. Bytes are those of the encoded
 * messages, with signatures and reports of realistic size. Envelopes, TLS and link pings are not
 * counted. Simulated hosts begin at incarnation 0, which takes no bytes, so a real probe is about 9
 * bytes longer.
 */

import { simHostSigner } from '../../sim/fleet/host-signer.ts';
import { SteadyFleet } from '../../sim/fleet/steady-fleet.ts';
import { encodeMembership } from '../../src/actors/membership/wire.ts';
import { encodeRecords, encodeReport } from '../../src/actors/sync/record-wire.ts';
import { committableWithHugePagesBytes } from '../../src/hypervisors/vmm/host/free-memory.ts';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { Credentials } from '../../src/identity/credentials.ts';
import { CertificateHostSigner } from '../../src/identity/host-signer.ts';
import { PROBE_INTERVAL_US } from '../../src/protocols/membership/membership.ts';
import {
  SUSPICION_CONFIRMATIONS,
  suspicionTimeoutUs,
} from '../../src/protocols/membership/suspicion.ts';
import { processCpuUs } from '../../src/system/cpu.ts';
import { createHostFiguresReader } from '../../src/system/host-figures.ts';
import { assert } from '../../src/util/assert.ts';
import type { BenchResult } from '../document.ts';
import { sideResult } from '../harness.ts';
import { atLeast, atMost } from '../statistics.ts';

/**
 * Every host stores every host's record. A million records fit into one process, but a hundred
 * million do not.
 */
const RECORD_HOSTS_MAX = 1_000;
/** Long enough for neighbours to exchange their member tables and signatures. */
const WARM_UP_SECONDS = 15;
const WINDOW_SECONDS = 4;
/**
 * Detection time beyond the suspicion timeout: the first probe, its interval, and the gossip of the
 * result.
 */
const NOTICE_SECONDS = { usual: 3, most: 5 };

class Traffic {
  messages = 0;
  bytes = 0;

  count({ length }: Uint8Array): void {
    this.messages += 1;
    this.bytes += length;
  }
}

/** The first result is the idle rate of membership messages. */
export async function measureSimulated(
  hosts: number,
  repetitions: number,
): Promise<readonly BenchResult[]> {
  const identity = await issueNodeIdentity(await createAuthority(), `host-${hosts}`);
  const body = encodeReport({
    ...createHostFiguresReader(committableWithHugePagesBytes)(),
    labels: { rack: 'r1' },
    guests: 1,
    guestBytes: 2 ** 30,
  });
  const proofBytes = new CertificateHostSigner(Credentials.of(identity)).sign(body).length;
  let window: { membership: Traffic; records: Traffic } | null = null;
  const fleet = new SteadyFleet(hosts, 1, {
    hostSignerOf: (host) => simHostSigner(host, proofBytes),
    onSend: (message) => window?.membership.count(encodeMembership(message)),
    recordHostsMax: RECORD_HOSTS_MAX,
    records: {
      bodyOf: () => body,
      onSend: (message) => window?.records.count(encodeRecords(message)),
    },
  });
  const spreadSeconds = fleet.secondsUntil(() => fleet.isSettled(), 600);
  fleet.run(WARM_UP_SECONDS);
  const windows = Array.from({ length: repetitions }, () => {
    window = { membership: new Traffic(), records: new Traffic() };
    const beforeUs = processCpuUs();
    fleet.run(WINDOW_SECONDS);
    return { ...window, cpuUs: processCpuUs() - beforeUs };
  });
  window = null;
  const name = `${hosts} simulated hosts`;
  const idle = (what: string, unit: string, total: (each: (typeof windows)[number]) => number) =>
    sideResult(
      `${name}, idle, per host: ${what}`,
      unit,
      false,
      windows.map((each) => total(each) / hosts / WINDOW_SECONDS),
    );
  const ofRecords = () => [
    idle('messages of records', 'messages/s', ({ records }) => records.messages),
    idle('bytes of records', 'bytes/s', ({ records }) => records.bytes),
    sideResult(`${name}: from a cold start until all hold all records`, 'simulated s', false, [
      spreadSeconds,
    ]),
  ];
  const bytes = idle('bytes of membership', 'bytes/s', ({ membership }) => membership.bytes);
  return [
    idle('messages of membership', 'messages/s', ({ membership }) => membership.messages),
    {
      ...bytes,
      targets: [
        atMost(
          'what periodic exchanges of the whole table would cost',
          tableBytesPerSec(hosts),
          bytes.ours.max,
        ),
      ],
    },
    ...(hosts <= RECORD_HOSTS_MAX ? ofRecords() : []),
    idle('processor, with the simulator and without signatures', 'us/s', ({ cpuUs }) => cpuUs),
    measureCrashes(name, fleet, repetitions),
  ];
}

/** SWIM with push/pull: 150 bytes a member, twice in a period of 30 s that grows with each doubling above 32 hosts. */
function tableBytesPerSec(hosts: number): number {
  return (2 * 150 * hosts) / (30 * Math.max(1, Math.ceil(Math.log2(hosts)) - 4));
}

function measureCrashes(name: string, fleet: SteadyFleet, repetitions: number): BenchResult {
  const timeoutSeconds = (accusers: number): number =>
    suspicionTimeoutUs(fleet.members.size, accusers, PROBE_INTERVAL_US) / 1e6;
  const boundSeconds = timeoutSeconds(1) + NOTICE_SECONDS.most;
  const usualSeconds = timeoutSeconds(1 + SUSPICION_CONFIRMATIONS) + NOTICE_SECONDS.usual;
  const samples = fleet.world.hosts.slice(0, repetitions).map((host) => {
    host.crash();
    return fleet.secondsUntil(() => fleet.allReport(host.name, 'dead'), 2 * boundSeconds);
  });
  const result = sideResult(`${name}: a crash until all say dead`, 'simulated s', false, samples);
  return {
    ...result,
    targets: [
      atMost('the slowest', boundSeconds, result.ours.max),
      atMost('the median, within 25 % of the formula', 1.25 * usualSeconds, result.ours.median),
    ],
  };
}

export function measureLoss(hosts: number, seconds: number): BenchResult {
  const fleet = new SteadyFleet(hosts, 1, { recordHostsMax: 0 });
  fleet.lose(0.3);
  fleet.run(seconds);
  assert(
    fleet.world.network.lost > 0 && fleet.world.violation === null,
    'the run lost messages, and ended',
  );
  const spared = hosts - new Set(fleet.watch.deaths.map(({ member }) => member)).size;
  const name = `${hosts} simulated hosts, ${seconds} s of 30 % loss: never declared dead`;
  return { ...sideResult(name, 'hosts', true, [spared]), targets: [atLeast('all', hosts, spared)] };
}
