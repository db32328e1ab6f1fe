/** Bulk-state cores on simulated hosts, whose stores keep only the hashes of chunks. */
import assert from 'node:assert/strict';
import { calmPlan, World } from '../../../sim/index.ts';
import { decodeState, encodeState } from '../../../src/actors/sync/state/wire.ts';
import type { ChunkTransfer, StateProgress } from '../../../src/ports/group/shared-state.ts';
import { BulkStateDistributor } from '../../../src/protocols/sync/state/bulk-state.ts';
import type { BulkStateEffect, BulkStateInput } from '../../../src/protocols/sync/state/types.ts';
import { DwcpError, type Outcome, succeeded } from '../../../src/util/errors.ts';

export const CHUNKS = 40;
const CHUNK_US = 10_000;
const NAMES = ['o', 'a', 'b', 'c'];

export class StateChain {
  readonly world: World;
  /** The number of chunks that each host sent. */
  readonly served: Record<string, number> = { o: 0, a: 0, b: 0, c: 0 };
  /** When each host had the whole state. */
  readonly arrivedUs: Record<string, number> = {};
  readonly refused: Set<string> = new Set();
  readonly open: Set<ChunkTransfer> = new Set();
  /** Hosts whose chunks arrive corrupted. */
  readonly liars: Set<string> = new Set();
  /** Hosts that reply but never send a chunk. */
  readonly misers: Set<string> = new Set();
  /** What every link reports about its data connections. */
  dataProblem: DwcpError | null = null;
  outcome: Outcome<readonly StateProgress[]> | null = null;
  readonly #shelves = new Map(NAMES.map((name) => [name, new Set<string>()]));
  readonly #cores = new Map<string, BulkStateDistributor>();
  readonly #wireFreeUs = new Map<string, number>();

  constructor(seed: number = 1, lossPermyriad: number = 0) {
    this.world = new World({ seed, plan: calmPlan, hosts: NAMES, clients: [] });
    this.world.network.plan = { ...calmPlan.network, lossPermyriad };
    for (const name of NAMES) this.start(name);
    const chunks = Array.from({ length: CHUNKS }, (_, at) => ({
      hash: `${at}`.padStart(64, '0'),
      sizeBytes: 1,
      storedBytes: 1,
    }));
    for (const { hash } of chunks) this.shelf('o').add(hash);
    this.#step('o', {
      type: 'publish',
      manifest: { origin: 'o', name: 's', chunks },
      to: NAMES.slice(1),
    });
  }

  shelf(name: string): Set<string> {
    return this.#shelves.get(name) ?? assert.fail();
  }

  start(name: string): void {
    const host = this.world.hostNamed(name);
    if (!host.up) host.restart();
    const peers = [...this.#cores.keys()];
    this.#cores.set(
      name,
      new BulkStateDistributor(name, host.random('state'), () => this.dataProblem),
    );
    host.on<Uint8Array>('state', (bytes, from) => {
      this.#step(name, { type: 'received', from, message: decodeState(bytes) ?? assert.fail() });
    });
    for (const peer of peers) {
      this.#step(name, { type: 'linkUp', peer });
      this.#step(peer, { type: 'linkUp', peer: name });
    }
  }

  kill(peer: string): void {
    this.world.hostNamed(peer).crash();
    this.#cores.delete(peer);
    for (const name of this.#cores.keys()) this.#step(name, { type: 'linkDown', peer });
  }

  until(condition: () => boolean = () => this.outcome !== null): this {
    while (!condition()) {
      assert.ok(
        this.world.nowUs < 120e6 && this.world.violation === null,
        this.world.violation?.message,
      );
      this.world.run(this.world.nowUs + CHUNK_US);
    }
    return this;
  }

  #step(name: string, input: BulkStateInput): void {
    for (const effect of this.#cores.get(name)?.step({ ...input, nowUs: this.world.nowUs }) ?? [])
      this.#perform(name, effect);
  }

  #perform(name: string, effect: BulkStateEffect): void {
    const { nowUs } = this.world;
    const host = this.world.hostNamed(name);
    const shelf = this.shelf(name);
    const answer = (input: BulkStateInput, atUs = nowUs + 100): void =>
      void host.after(atUs - nowUs, 'answer', () => this.#step(name, input));
    switch (effect.type) {
      case 'send':
        return host.send(`${effect.to}/state`, encodeState(effect.message));
      case 'setTimer':
        return answer({ type: 'beat' }, effect.atUs);
      case 'begin':
        return answer({ ...effect, type: 'begun', outcome: succeeded([...shelf]) });
      case 'commit':
        assert.equal(shelf.size, CHUNKS);
        this.arrivedUs[name] = nowUs;
        return answer({ ...effect, type: 'committed', outcome: succeeded(undefined) });
      case 'receive':
        this.open.add(effect.transfer);
        return answer({ ...effect, type: 'receiveEvent', event: { type: 'ready' } });
      case 'verify': {
        const { peer, chunk } = effect.transfer;
        const error = this.liars.has(peer) && new DwcpError('ERR_DWCP_CORRUPT', 'wrong');
        if (!error) shelf.add(chunk.hash);
        return answer({
          ...effect,
          type: 'receiveEvent',
          event: error ? { type: 'failed', error } : { type: 'verified' },
        });
      }
      case 'serve': {
        assert.ok(shelf.has(effect.transfer.chunk.hash), 'only verified chunks are passed on');
        this.open.add(effect.transfer);
        if (this.misers.has(name)) return;
        const atUs = Math.max(nowUs, this.#wireFreeUs.get(name) ?? 0) + CHUNK_US;
        this.#wireFreeUs.set(name, atUs);
        this.served[name] = (this.served[name] ?? 0) + 1;
        return answer({ ...effect, type: 'served' }, atUs);
      }
      case 'close':
        return assert.ok(this.open.delete(effect.transfer));
      case 'refused':
        return void this.refused.add(effect.peer);
      case 'published':
        this.outcome = effect.outcome;
    }
  }
}
