/** Generates gRPC load on a member from a separate process, as etcd's clients would. */
import { type ChildProcess, fork } from 'node:child_process';
import type { LoadFigures } from './load.ts';
import type { ClientPlan, ClientReport } from './load-end.ts';

export class LoadClient {
  readonly #child: ChildProcess;

  constructor() {
    this.#child = fork(new URL('./load-end.js', import.meta.url), {
      stdio: ['ignore', 2, 2, 'ipc'],
    });
  }

  run(plan: ClientPlan): Promise<LoadFigures> {
    const child = this.#child;
    return new Promise((resolve, reject) => {
      const died = (): void => reject(new Error('the client of the bench died'));
      child.once('exit', died);
      child.once('message', (report: ClientReport) => {
        child.off('exit', died);
        if (report.type === 'loaded') resolve(report.figures);
        else reject(new Error(report.error));
      });
      child.send(plan);
    });
  }

  close(): void {
    this.#child.kill('SIGKILL');
  }
}
