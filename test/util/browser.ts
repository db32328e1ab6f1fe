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
  ...['--remote-debugging-pipe', '--window-size=1280,800', '--disable-quic', '--disable-sync'],
  ...['--disable-background-networking', '--disable-component-update'],
];
/** The first paint takes long on a busy machine. */
const SEEN_WITHIN_MS = 60_000;

interface Answer {
  readonly id?: number;
  readonly error?: { readonly message: string };
  readonly result?: Record<string, unknown>;
  /** Set in a notification, which answers no call. */
  readonly method?: string;
  readonly params?: { readonly entry?: { readonly source: string } };
}

export function hasBrowser(): boolean {
  return spawnSync('chromium', ['--version'], { stdio: 'ignore' }).status === 0;
}

export class Browser {
  /** Uncaught exceptions and violations of the content security policy, in any tab. */
  readonly errors: string[] = [];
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
        if (
          answer.method === 'Runtime.exceptionThrown' ||
          answer.params?.entry?.source === 'security'
        )
          this.errors.push(message);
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
    for (const method of ['Runtime.enable', 'Log.enable'])
      await this.#call(method, {}, `${sessionId}`);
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

  /** The texts of the cells of the table with this `aria-label`. */
  async rows(table: string): Promise<string[][]> {
    const selector = JSON.stringify(`table[aria-label="${table}"] tbody tr`);
    return (await this.evaluate(`[...document.querySelectorAll(${selector})]
      .map((row) => [...row.cells].map((cell) => cell.innerText.trim()))`)) as string[][];
  }

  /** Waits for a row whose cells, joined by tabs, match. Returns its cells. */
  rowWith(table: string, pattern: RegExp): Promise<string[]> {
    const find = async () => (await this.rows(table)).find((row) => pattern.test(row.join('\t')));
    return until(find, `${pattern} in the table "${table}"`, {
      withinMs: SEEN_WITHIN_MS,
      everyMs: 50,
      seen: () => this.evaluate('document.body?.innerText'),
    });
  }

  /** Waits for the button, in the table row that contains `rowText` if given, and confirms its question. */
  async press(label: string, rowText = ''): Promise<void> {
    const click = `window.confirm = () => true;
      [...document.querySelectorAll('button')].some((button) =>
        button.innerText === ${JSON.stringify(label)} &&
        (button.closest('tr')?.innerText ?? '').includes(${JSON.stringify(rowText)}) &&
        (button.click(), true))`;
    await until(() => this.evaluate(click), `the button "${label}"`, {
      withinMs: SEEN_WITHIN_MS,
      everyMs: 50,
      seen: () => this.evaluate('document.body?.innerText'),
    });
  }

  async setOffline(offline: boolean): Promise<void> {
    const conditions = { offline, latency: 0, downloadThroughput: -1, uploadThroughput: -1 };
    await this.#call('Network.enable', {});
    await this.#call('Network.emulateNetworkConditions', conditions);
  }

  async resize(width: number, height = 800): Promise<void> {
    const metrics = { width, height, deviceScaleFactor: 1, mobile: false };
    await this.#call('Emulation.setDeviceMetricsOverride', metrics);
    await this.evaluate('new Promise((drawn) => requestAnimationFrame(() => setTimeout(drawn)))');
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

  #call(method: string, params: object, tab = this.#session): Promise<Record<string, unknown>> {
    this.#calls += 1;
    const id = this.#calls;
    const sessionId = method.startsWith('Target.') ? undefined : tab;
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
