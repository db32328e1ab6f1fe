/**
 * The cost of an interruption. A memory guest moves over a lab link, and the link is cut or an agent killed at 10, 50
 * and 90 % of the first round. Bytes are counted on the link, without IP and TCP headers. The excess over the memory
 * size is compared with the guest's writes plus one window.
 */
import { fork } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { shapeWithDefaults } from '../../src/lab/wan/profiles.ts';
import { type Wan, withWan } from '../../src/lab/wan/wan.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import type { Bench, BenchDocument, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, formatFigure } from '../harness.ts';
import { atMost, summarize } from '../statistics.ts';
import type {
  InjectedFault,
  ResumeAnswer,
  ResumedMigration,
  ResumeEndPlan,
  ResumeRequest,
} from './resume-end.ts';

const MIB = 2 ** 20;
const SHAPE = shapeWithDefaults({ rateBitsPerSec: 200e6, roundTripMs: 20, queueBytes: MIB });
const WINDOW_BYTES = 4 * MIB;
/** IP and TCP, with timestamps. */
const HEADER_BYTES = 52;
const PROGRAM = fileURLToPath(new URL('./resume-end.js', import.meta.url));

export const resumeBench: Bench = {
  name: 'resume',
  describe: 'bytes sent again when the network is cut or an agent dies in the middle of a move',
  run: async (options) => runResumeBench(options),
};

interface Cell {
  readonly accident: InjectedFault;
  readonly share: number;
  readonly ratios: number[];
  readonly extraBytes: number[];
}

async function runResumeBench(options: BenchRunOptions): Promise<BenchDocument> {
  const shares = options.quick ? [0.5] : [0.1, 0.5, 0.9];
  const accidents: readonly InjectedFault[] = ['cut', 'destination', 'source'];
  const cells = accidents.flatMap((accident) =>
    shares.map((share): Cell => ({ accident, share, ratios: [], extraBytes: [] })),
  );
  const memoryBytes = (options.quick ? 32 : 64) * MIB;
  const dirtyBytesPerSec = 2 * MIB;
  await withWan({ profile: SHAPE }, async (wan) => {
    const { addresses, enter } = wan;
    const endPlan: ResumeEndPlan = {
      addresses,
      enterB: enter.b,
      windowBytes: WINDOW_BYTES,
      memoryBytes,
      dirtyBytesPerSec,
    };
    await withEnd(wan, endPlan, async (migrate) => {
      for (let run = 0; run < (options.quick ? 1 : 5); run += 1) {
        for (const cell of cells) {
          const { sentBytes, writtenBytes, heldPages } = await migrate(cell.accident, cell.share);
          const extraBytes = Math.max(0, sentBytes - memoryBytes);
          const allowedBytes = writtenBytes + WINDOW_BYTES;
          cell.ratios.push(extraBytes / allowedBytes);
          cell.extraBytes.push(extraBytes);
          const held = cell.accident === 'cut' ? '' : `, ${heldPages} pages were there`;
          options.onProgress(
            `${nameOf(cell)}: ${formatFigure(extraBytes / MIB)} MiB beyond the memory, ` +
              `${formatFigure(allowedBytes / MIB)} MiB written meanwhile and in a window${held}`,
          );
        }
      }
    });
  });
  return benchDocument('resume', cells.flatMap(resultsOf));
}

function nameOf({ accident, share }: Cell): string {
  const what = { cut: 'network cut', destination: 'destination killed', source: 'source killed' };
  return `${what[accident]} at ${share * 100} %`;
}

function resultsOf(cell: Cell): BenchResult[] {
  const ratio = summarize(cell.ratios);
  const plain = { higherIsBetter: false, peers: [], floor: null };
  return [
    {
      case: `${nameOf(cell)}: sent again, of written meanwhile + one window`,
      ...plain,
      unit: 'ratio',
      ours: ratio,
      targets: [atMost('sent again at most what was written and a window', 1, ratio.max)],
    },
    {
      case: `${nameOf(cell)}: sent beyond the memory`,
      ...plain,
      unit: 'bytes',
      ours: summarize(cell.extraBytes),
      targets: [],
    },
  ];
}

interface CountedMigration extends ResumedMigration {
  readonly sentBytes: number;
}

/** The child runs in host a's namespace, because both agents are reachable only from inside the WAN. */
async function withEnd(
  wan: Wan,
  endPlan: ResumeEndPlan,
  work: (
    migrate: (accident: InjectedFault, share: number) => Promise<CountedMigration>,
  ) => Promise<void>,
): Promise<void> {
  const [first = '', ...rest] = wan.enter.a;
  const child = fork(PROGRAM, [JSON.stringify(endPlan)], {
    execPath: first,
    execArgv: [...rest, process.execPath],
    env: { ...process.env, DWCP_NO_SETUP: '1' },
  });
  const ended = new Promise<void>((resolve) => child.once('exit', () => resolve()));
  const stop = async (): Promise<void> => {
    if (child.connected) child.disconnect();
    await ended;
  };
  const answer = (): Promise<ResumeAnswer> =>
    new Promise((resolve, reject) => {
      const died = (): void => reject(new DwcpError('ERR_DWCP_CLOSED', 'the moving end died'));
      child.once('exit', died);
      child.once('message', (reply) => {
        child.off('exit', died);
        resolve(reply as ResumeAnswer);
      });
    });
  const send = (request: ResumeRequest): void => void child.send(request);
  const migrate = async (accident: InjectedFault, share: number): Promise<CountedMigration> => {
    const before = (await wan.stats()).ab;
    send({ type: 'move', accident, share });
    for (;;) {
      const reply = await answer();
      if (reply.type === 'failed') throw new DwcpError('ERR_DWCP_GUEST_FAILED', reply.message);
      if (reply.type === 'moved') {
        const after = (await wan.stats()).ab;
        const packets = after.deliveredPackets - before.deliveredPackets;
        const bytes = after.deliveredBytes - before.deliveredBytes;
        return { ...reply.migration, sentBytes: bytes - packets * HEADER_BYTES };
      }
      assert(reply.type === 'cut', 'the end asks for the link to be cut or healed');
      await wan.set({ cut: reply.isCut });
      send({ type: 'done' });
    }
  };
  await withCleanUp(stop, async () => {
    const ready = await answer();
    assert(ready.type === 'ready', 'the end begins by saying that it is ready');
    await work(migrate);
  });
}
