/**
 * Drives headless Chromium with the DevTools protocol over a pipe. A few calls do not justify a
 * dependency.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Readable, Writable } from 'node:stream';
import { until } from './until.ts';

const FLAGS = [
  ...['--headless=new', '--no-sandbox', '--disable-gpu', '--no-first-run', '--hide-scrollbars'],
  ...['--remote-debugging-pipe', '--window-size=1280,800'],
];
/** The first paint takes long on a busy machine. */
const SEEN_WITHIN_MS = 60_000;

interface Answer {
  readonly id?: number;
  readonly error?: { readonly message: string };
  readonly result?: Record<string, unknown>;
}

export function hasBrowser(): boolean {
  return spawnSync('chromium', ['--version'], { stdio: 'ignore' }).status === 0;
}

export class Browser {
  readonly #directory: string = mkdtempSync(join(tmpdir(), 'dwcp-chromium-'));
  readonly #process: ChildProcess;
  readonly #waiting = new Map<number, (answer: Answer) => void>();
  #session: string | undefined;
  #calls = 0;

  private constructor() {
    const flags = [...FLAGS, `--user-data-dir=${this.#directory}`, 'about:blank'];
    const stdio = ['ignore', 'ignore', 'ignore', 'pipe', 'pipe'] as const;
    this.#process = spawn('chromium', flags, { stdio: [...stdio] });
    let rest = '';
    (this.#process.stdio[4] as Readable).setEncoding('utf8').on('data', (text: string) => {
      const messages = `${rest}${text}`.split('\0');
      rest = messages.pop() ?? '';
      for (const message of messages) {
        const answer = JSON.parse(message) as Answer;
        this.#waiting.get(answer.id ?? 0)?.(answer);
        this.#waiting.delete(answer.id ?? 0);
      }
    });
  }

  static async open(): Promise<Browser> {
    const browser = new Browser();
    await browser.show(await browser.openTab('about:blank'));
    return browser;
  }

  /** Opens a tab in the background, as a click with Ctrl does. Resolves with the tab's handle. */
  async openTab(url: string): Promise<string> {
    const { targetId } = await this.#call('Target.createTarget', { url, background: true });
    const { sessionId } = await this.#call('Target.attachToTarget', { targetId, flatten: true });
    return `${sessionId}`;
  }

  /** Directs all later calls to `tab`, which stays hidden or visible as before. */
  use(tab: string): void {
    this.#session = tab;
  }

  async show(tab: string): Promise<void> {
    this.use(tab);
    await this.#call('Page.bringToFront', {});
  }

  async go(url: string): Promise<void> {
    await this.#call('Page.navigate', { url });
  }

  async evaluate(expression: string): Promise<unknown> {
    const how = { expression, returnByValue: true, awaitPromise: true };
    const { result } = await this.#call('Runtime.evaluate', how);
    return (result as { readonly value?: unknown }).value;
  }

  /** Waits until the page's text contains `wanted`, and returns the text. */
  async textWith(wanted: string): Promise<string> {
    let text = '';
    const hasIt = async (): Promise<boolean> => {
      text = `${await this.evaluate('document.body?.innerText ?? ""')}`;
      return text.includes(wanted);
    };
    await until(hasIt, `"${wanted}" on the page`, {
      withinMs: SEEN_WITHIN_MS,
      everyMs: 50,
      seen: () => text,
    });
    return text;
  }

  async screenshot(): Promise<Buffer> {
    const { data } = await this.#call('Page.captureScreenshot', { format: 'png' });
    return Buffer.from(`${data}`, 'base64');
  }

  async close(): Promise<void> {
    const ended = once(this.#process, 'exit');
    this.#process.kill();
    await ended;
    // Chromium's child processes may still write here, so retry. `rm` lists the directory again
    // each time.
    await rm(this.#directory, { recursive: true, force: true, maxRetries: 10, retryDelay: 100 });
  }

  #call(method: string, params: object): Promise<Record<string, unknown>> {
    this.#calls += 1;
    const id = this.#calls;
    const sessionId = method.startsWith('Target.') ? undefined : this.#session;
    const message = { id, method, params, sessionId };
    return new Promise((resolve, reject) => {
      this.#waiting.set(id, ({ error, result = {} }) => {
        if (error === undefined) resolve(result);
        else reject(new Error(`${method}: ${error.message}`));
      });
      (this.#process.stdio[3] as Writable).write(`${JSON.stringify(message)}\0`);
    });
  }
}
