/** Hosts with real agents on loopback, which the command sets up. libfaketime, if installed, moves their clock. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { existsSync, mkdtempSync, readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { saveFile } from '../../src/identity/files.ts';
import { reserveFreePortRange } from '../../src/lab/free-ports.ts';
import { until } from '../util/until.ts';

const BIN = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));
export const FAKETIME = '/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1';
const DAY_MS = 86_400_000;

export class Hosts {
  readonly root: string = mkdtempSync(join(tmpdir(), 'dwcp-init-'));
  readonly pids: Map<string, number> = new Map();
  readonly #ports = new Map<string, number>();
  #days = 0;

  constructor() {
    this.goToDay(0);
  }

  goToDay(days: number): void {
    this.#days = days;
    saveFile(join(this.root, 'clock'), `+${days}d\n`);
  }

  run(
    host: string,
    ...args: readonly string[]
  ): Promise<{ isOk: boolean; out: string; err: string }> {
    const env = {
      ...process.env,
      DWCP_NO_SETUP: '1',
      DWCP_CONFIG: join(this.root, host, 'agent.yaml'),
      ...(existsSync(FAKETIME) && { LD_PRELOAD: FAKETIME }),
      FAKETIME_TIMESTAMP_FILE: join(this.root, 'clock'),
      FAKETIME_CACHE_DURATION: '1',
      FAKETIME_DONT_FAKE_MONOTONIC: '1',
      FAKETIME_FORCE_MONOTONIC_FIX: '0',
      NO_FAKE_STAT: '1',
    };
    return new Promise((resolve) => {
      execFile(process.execPath, [BIN, ...args], { env }, (error, out, err) => {
        const pid = /\(pid (\d+)/.exec(err)?.[1];
        if (pid !== undefined) this.pids.set(host, Number(pid));
        resolve({ isOk: error === null, out, err });
      });
    });
  }

  async must(host: string, ...args: readonly string[]): Promise<string> {
    const { isOk, out, err } = await this.run(host, ...args);
    assert.ok(isOk, `${args.join(' ')} on ${host}: ${err}\n${this.log(host).slice(-3000)}`);
    return out;
  }

  async place(host: string): Promise<readonly string[]> {
    const port = this.#ports.get(host) ?? (await reserveFreePortRange(4));
    this.#ports.set(host, port);
    return ['--listen', `127.0.0.1:${port}`, '--data-dir', join(this.root, host, 'data')];
  }

  log(host: string): string {
    return existsSync(join(this.root, host, 'data.log')) ? this.read(host, 'data.log') : '';
  }

  read(host: string, file: string): string {
    return readFileSync(join(this.root, host, file), 'utf8');
  }

  daysLeft(host: string): number {
    const { validTo } = new X509Certificate(this.read(host, `${host}.pem`));
    return (Date.parse(validTo) - Date.now()) / DAY_MS - this.#days;
  }

  async kill(host: string): Promise<void> {
    const pid = this.pids.get(host);
    if (!this.pids.delete(host) || !existsSync(`/proc/${pid}`)) return;
    process.kill(Number(pid), 'SIGKILL');
    await until(() => !existsSync(`/proc/${pid}/task/${pid}/fd/1`), `${host} is gone`);
  }
}
