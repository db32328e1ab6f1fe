/**
 * The processes of `bench state-sync`: an origin and its receivers, on loopback with encrypted
 * links.
 */
import { assert } from '../../src/util/assert.ts';
import { NodeProcesses } from '../node-processes.ts';
import type { StateAnswer, StateOrder } from './state-host.ts';

const ORIGIN = 'host-0';

export class StateGroup {
  readonly #hosts = new NodeProcesses<StateOrder, StateAnswer>();
  readonly directory: string = this.#hosts.directory;

  start(receivers: number): Promise<void> {
    return this.#hosts.start(new URL('./state-host.js', import.meta.url), 1 + receivers);
  }

  /**
   * Publishes new data to all receivers. Each host then reads it back, outside the measured time.
   */
  async publish(content: 'random' | 'text', sizeBytes: number): Promise<StateAnswer> {
    const { names } = this.#hosts;
    const sent = await this.#hosts.ask(ORIGIN, {
      type: 'publish',
      content,
      sizeBytes,
      to: names.slice(1),
    });
    for (const name of names) {
      const { digest } = await this.#hosts.ask(name, { type: 'take', origin: ORIGIN });
      assert(digest === sent.digest, `${name} holds other bytes than were published`);
    }
    return sent;
  }

  stop(): Promise<void> {
    return this.#hosts.stop();
  }
}
