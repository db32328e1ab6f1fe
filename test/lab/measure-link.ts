/** Measures a link with ping and iperf3, and compares the figures with the link's shape. */
import { execFile, spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { z } from 'zod';
import { median } from '../../bench/statistics.ts';
import type { WanShape } from '../../src/lab/wan/profiles.ts';
import type { Wan } from '../../src/lab/wan/wan.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { until } from '../util/until.ts';

export interface MeasuredLink {
  readonly roundTripMs: number;
  /**
   * The received UDP rate as a share of the shaped rate, or of the sent rate when a busy sender is slower. The figure
   * is the median over short intervals of overload, and counts whole IP packets.
   */
  readonly rateShare: number;
  /** The loss from a to b, among packets that the queue had room for. */
  readonly lossPercent: number;
  readonly lossPackets: number;
}

export interface MeasureEffort {
  readonly pings: number;
  readonly rateSeconds: number;
  readonly lossSeconds: number;
}

const PING_INTERVAL_SEC = 0.01;
const UDP_PAYLOAD_BYTES = 1400;
const UDP_HEADER_BYTES = 28;
/** Small packets give many loss samples at a low bit rate. */
const LOSS_PAYLOAD_BYTES = 100;
const LOSS_PACKETS_PER_SEC = 4000;
const ROUND_TRIP_TOLERANCE = { share: 0.02, ms: 1 };
/** The tolerance allows for a busy machine, and still catches a rate that is off by a quarter. */
const RATE_TOLERANCE_SHARE = 0.15;
/** Four standard deviations reject a correct link once in 15,000 runs. */
const LOSS_DEVIATIONS = 4;
const OFFERED_SHARE = 1.2;
const INTERVAL_SEC = 0.25;
const SOCKET_BYTES_MAX = 2 ** 22;
const HINT = 'apt-get install -y iperf3 iputils-ping';
/** iperf3 gets top priority, or a busy machine would limit the endpoints before the link does. */
const TOP_PRIORITY_PREFIX = ['nice', '-n', '-20'];
const OUTPUT_CHARS_MAX = 500;
const SERVER_WITHIN_MS = 5000;
const LOST_GREETING_ERROR = 'unable to read from stream socket';
const GREETINGS_MAX = 3;

export async function measureLink(wan: Wan, effort: MeasureEffort): Promise<MeasuredLink> {
  const roundTripMs = await ping(wan, effort.pings);
  const loss = await udp(wan, {
    seconds: effort.lossSeconds,
    payloadBytes: LOSS_PAYLOAD_BYTES,
    bitsPerSec: LOSS_PACKETS_PER_SEC * LOSS_PAYLOAD_BYTES * 8,
  });
  const rate = await udp(wan, {
    seconds: effort.rateSeconds,
    payloadBytes: UDP_PAYLOAD_BYTES,
    bitsPerSec: OFFERED_SHARE * wan.shape.rateBitsPerSec,
  });
  const wireShare = (UDP_PAYLOAD_BYTES + UDP_HEADER_BYTES) / UDP_PAYLOAD_BYTES;
  const claimed = wan.shape.rateBitsPerSec / wireShare;
  const shares = rate.intervals.map(({ sent, received }) => received / Math.min(claimed, sent));
  return {
    roundTripMs,
    rateShare: median(shares),
    lossPercent: (100 * loss.lost) / loss.packets,
    lossPackets: loss.packets,
  };
}

/**
 * Lists the ways in which the measurements contradict the configured shape. Empty if they agree.
 */
export function shapeMismatches(claim: WanShape, measured: MeasuredLink): readonly string[] {
  const found: string[] = [];
  const tolerance = ROUND_TRIP_TOLERANCE;
  const late = measured.roundTripMs - claim.roundTripMs;
  // A round trip can never be shorter than configured, but two kernels and the scheduler may add
  // delay.
  if (late < 0 || late > claim.jitterMs + claim.roundTripMs * tolerance.share + tolerance.ms) {
    found.push(`round trip ${measured.roundTripMs} ms, claimed ${claim.roundTripMs}`);
  }
  // Random loss lowers the received rate.
  const share = 1 - claim.lossPercent / 100;
  if (Math.abs(measured.rateShare / share - 1) > RATE_TOLERANCE_SHARE) {
    found.push(`rate ${measured.rateShare} of what was claimed and offered`);
  }
  const off = Math.abs(measured.lossPercent - claim.lossPercent);
  if (off > LOSS_DEVIATIONS * lossDeviation(claim, measured.lossPackets)) {
    found.push(`loss ${measured.lossPercent} %, claimed ${claim.lossPercent}`);
  }
  return found;
}

/**
 * The standard deviation of the loss rate over `packets`, in percent. Gilbert-Elliott losses are correlated, so longer
 * bursts widen the deviation.
 */
function lossDeviation({ lossPercent, burstPackets }: WanShape, packets: number): number {
  const loss = lossPercent / 100;
  // A claimed loss of 0 gives a deviation of 0, so a single lost packet fails the check.
  const likeness = burstPackets > 1 ? 1 - 1 / burstPackets - loss : 0;
  const spread = (loss * (1 - loss) * (1 + likeness)) / (1 - likeness);
  return 100 * Math.sqrt(spread / packets);
}

/** Returns the median round trip, since scheduling sometimes delays a packet. */
async function ping(wan: Wan, count: number): Promise<number> {
  const args = ['ping', '-n', '-c', `${count}`, '-i', `${PING_INTERVAL_SEC}`, wan.addresses.b];
  const output = await run([...wan.enter.a, ...args]);
  const times = [...output.matchAll(/time=([\d.]+) ms/g)].map((match) => Number(match[1]));
  assert(times.length > count / 2, `ping got ${times.length} of ${count} answers`);
  return median(times);
}

interface UdpRun {
  readonly seconds: number;
  readonly payloadBytes: number;
  readonly bitsPerSec: number;
}

/** The socket buffer is large, because drops at a slow receiver would count as link loss. */
function socketBytes(): number {
  const limits = ['rmem_max', 'wmem_max'].map((name) => `/proc/sys/net/core/${name}`);
  return Math.min(...limits.map((path) => Number(readFileSync(path, 'utf8'))), SOCKET_BYTES_MAX);
}

interface UdpReport {
  readonly packets: number;
  readonly lost: number;
  /** The payload bits per second sent and received in each interval. */
  readonly intervals: readonly { readonly sent: number; readonly received: number }[];
}

async function udp(wan: Wan, plan: UdpRun): Promise<UdpReport> {
  const { seconds, payloadBytes, bitsPerSec } = plan;
  const flags = ['-u', '-J', '-t', `${seconds}`, '-l', `${payloadBytes}`, '-b', `${bitsPerSec}`];
  const argv = [...flags, '-w', `${socketBytes()}`, '-i', `${INTERVAL_SEC}`, '--get-server-output'];
  const client = [...wan.enter.a, ...TOP_PRIORITY_PREFIX, 'iperf3', '-c', wan.addresses.b, ...argv];
  const output = await retryOnLostGreeting(() =>
    withServer(wan, ['-J', '-i', `${INTERVAL_SEC}`], () => run(client)),
  );
  const { end, intervals, server_output_json: server } = iperfSchema.parse(JSON.parse(output));
  return {
    packets: end.sum.packets,
    lost: end.sum.lost_packets,
    intervals: intervals.flatMap(({ sum }, index) => {
      const serverInterval = server.intervals[index]?.sum;
      if (serverInterval === undefined) return [];
      return [{ sent: sum.bits_per_second, received: serverInterval.bits_per_second }];
    }),
  };
}

/** iperf3 sends its UDP greeting only once, and a lossy link may drop that packet like any other. */
async function retryOnLostGreeting(iperf: () => Promise<string>): Promise<string> {
  for (let greetings = 1; greetings < GREETINGS_MAX; greetings += 1) {
    const output = await iperf().catch((error: Error) => {
      if (!error.message.includes(LOST_GREETING_ERROR)) throw error;
      return LOST_GREETING_ERROR;
    });
    if (!output.includes(LOST_GREETING_ERROR)) return output;
  }
  return iperf();
}

const intervalsSchema = z.array(z.object({ sum: z.object({ bits_per_second: z.number() }) }));

const iperfSchema = z.object({
  end: z.object({ sum: z.object({ packets: z.number(), lost_packets: z.number() }) }),
  intervals: intervalsSchema,
  server_output_json: z.object({ intervals: intervalsSchema }),
});

/** Runs `work` while a single-use `iperf3 -s` listens on host b. */
async function withServer<T>(
  wan: Wan,
  flags: readonly string[],
  work: () => Promise<T>,
): Promise<T> {
  const [command = '', ...args] = [
    ...wan.enter.b,
    ...TOP_PRIORITY_PREFIX,
    'iperf3',
    '-s',
    '-1',
    ...flags,
  ];
  const server = spawn(command, args, { stdio: 'ignore' });
  server.once('error', () => undefined); // `listening` reports the failure.
  try {
    await listening(server.pid ?? 0);
    return await work();
  } finally {
    server.kill('SIGKILL');
  }
}

/** Matches port 5201 (0x1451) in state LISTEN in /proc/net/tcp. */
const LISTENING_SOCKET_PATTERN = /:1451 [0-9A-F]+:0000 0A /;

async function listening(pid: number): Promise<void> {
  const sockets = (): string =>
    ['tcp', 'tcp6'].map((file) => readFileSync(`/proc/${pid}/net/${file}`, 'utf8')).join('');
  try {
    await until(() => LISTENING_SOCKET_PATTERN.test(sockets()), 'iperf3 listens', {
      withinMs: SERVER_WITHIN_MS,
    });
  } catch (cause) {
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', 'iperf3 -s did not listen', { hint: HINT, cause });
  }
}

async function run(argv: readonly string[]): Promise<string> {
  const [command = '', ...args] = argv;
  try {
    return (await promisify(execFile)(command, args, { maxBuffer: 2 ** 26 })).stdout;
  } catch (cause) {
    // ping may exit with 1 after packet loss, and its output is still valid.
    const { stdout, stderr } = cause as { readonly stdout?: string; readonly stderr?: string };
    if (stdout?.includes('packets transmitted') === true) return stdout;
    const output = `${stderr || stdout || cause}`.slice(-OUTPUT_CHARS_MAX);
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', `${argv.join(' ')}: ${output}`, {
      hint: HINT,
      cause,
    });
  }
}
