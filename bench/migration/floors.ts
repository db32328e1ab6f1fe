/** The limits that no migration on this machine can beat, measured alongside the migrations. */
import { createRegion, digestPages } from '../../src/native.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { runOurs } from '../link/transport-runs.ts';

const GIB = 2 ** 30;

export interface Floors {
  /** The throughput of one dwcp link between two prefaulted regions. */
  readonly transportBytesPerSec: number;
  /** The time that the kernel takes to fault in one GiB of new shared memory. */
  readonly firstTouchSecondsPerGib: number;
  readonly memcpyBytesPerSec: number;
}

export async function measureFloors(regionBytes: number): Promise<Floors> {
  return {
    transportBytesPerSec: await measureTransport(regionBytes),
    firstTouchSecondsPerGib: measureFirstTouch(regionBytes),
    memcpyBytesPerSec: measureMemcpy(Math.min(regionBytes, GIB / 4)),
  };
}

/** Uses the agent's defaults: 8 streams and 1 MiB chunks. */
async function measureTransport(regionBytes: number): Promise<number> {
  const shape = { streams: 8, chunkBytes: 2 ** 20, regionBytes, passes: 1 };
  return (await runOurs(shape)).bytesPerSec;
}

/** Digesting fresh pages faults each in. A second pass measures the digests alone. */
function measureFirstTouch(bytes: number): number {
  const region = createRegion({ name: 'first-touch', sizeBytes: bytes });
  const digestSeconds = (): number => {
    const startedAt = performance.now();
    digestPages(region, 0, bytes / PAGE_BYTES);
    return (performance.now() - startedAt) / 1000;
  };
  try {
    const fresh = digestSeconds();
    return Math.max(0, fresh - digestSeconds()) / (bytes / GIB);
  } finally {
    region.close();
  }
}

function measureMemcpy(bytes: number): number {
  const source = Buffer.alloc(bytes, 1);
  const target = Buffer.alloc(bytes, 2);
  let best = 0;
  for (let run = 0; run < 3; run += 1) {
    const startedAt = performance.now();
    source.copy(target);
    best = Math.max(best, (bytes * 1000) / (performance.now() - startedAt));
  }
  return best;
}
