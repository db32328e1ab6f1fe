/** The connection to the agent: logging in, the live feed, and single requests. */

/** The agent sends an event at least every 2 s, so a longer silence means that it is lost. */
const SILENCE_MAX_MS = 6000;
const RETRY_MS = 1000;
/** Planning, or asking a host that hangs, takes several seconds. */
const REQUEST_TIMEOUT_MS = 30_000;
const LINK = '#t=';

/** Resolves with `{ document }` or `{ error }`, and with the HTTP status, which is 0 without an answer. */
export async function request(address, body) {
  const method = body === undefined ? 'GET' : 'POST';
  try {
    const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS);
    const answer = await fetch(address, { method, body, signal });
    const { ok, status } = answer;
    const text = await answer.text();
    return ok ? { status, document: JSON.parse(text || 'null') } : { status, error: text };
  } catch {
    return { status: 0, error: 'The agent did not answer.' };
  }
}

export class Connection {
  /** `connecting`, `live`, `lost` or `refused`. The documents hold only while it is `live`. */
  state = 'connecting';
  /** Why the agent refuses this tab. */
  refusal = '';
  /** When the agent last sent anything, in milliseconds since 1970. */
  heardAt = null;
  /** Keyed by `view/name`. */
  #documents = new Map();
  #stream = null;
  #timer = 0;
  /** Why the link in the address did not work. It matters only without a valid session. */
  #loginError = '';
  #onChange;

  constructor(onChange) {
    this.#onChange = onChange;
  }

  list(view) {
    const documents = [...this.#documents].filter(([name]) => name.startsWith(`${view}/`));
    return documents.map(([, document]) => document);
  }

  /**
   * Logs in with the secret in the link's fragment, which a browser never sends by itself. Only a
   * visible tab gets a feed, because a browser allows six connections per host across all tabs.
   */
  async open() {
    this.#close();
    this.#enter('connecting');
    if (location.hash.startsWith(LINK)) {
      const secret = location.hash.slice(LINK.length);
      history.replaceState(null, '', location.pathname + location.search);
      this.#loginError = (await request('/login', secret)).error ?? '';
    }
    this.#listen();
  }

  #listen() {
    this.#close();
    if (document.hidden) return;
    const stream = new EventSource('/feed');
    this.#stream = stream;
    for (const type of ['snapshot', 'patch', 'alive'])
      stream.addEventListener(type, ({ data }) => this.#receive(type, JSON.parse(data)));
    stream.addEventListener('error', () => this.#onError(stream));
    this.#watchForSilence();
  }

  #receive(type, changes) {
    if (type === 'snapshot') this.#documents.clear();
    for (const [name, value] of Object.entries(changes)) {
      if (value === null) this.#documents.delete(name);
      else this.#documents.set(name, value);
    }
    this.heardAt = Date.now();
    this.#loginError = '';
    this.#watchForSilence();
    this.#enter('live');
  }

  /** A frozen agent or a cut cable closes no connection. */
  #watchForSilence() {
    this.#after(SILENCE_MAX_MS, () => {
      this.#enter('lost');
      this.#listen();
    });
  }

  /** EventSource reconnects by itself, but gives up after a refusal, and hides its reason. */
  async #onError(stream) {
    if (stream.readyState !== EventSource.CLOSED) return this.#enter('lost');
    const { status, error } = await request('/group.json');
    if (stream !== this.#stream) return;
    if (status === 401) this.#enter('refused', this.#loginError || error);
    else if (status === 200)
      this.#enter('refused', 'Too many browser tabs are connected. Close one.');
    else this.#enter('lost');
    this.#after(RETRY_MS, () => this.#listen());
  }

  #enter(state, refusal = '') {
    this.state = state;
    this.refusal = refusal;
    this.#onChange();
  }

  #after(ms, work) {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(work, ms);
  }

  #close() {
    clearTimeout(this.#timer);
    this.#stream?.close();
    this.#stream = null;
  }
}
