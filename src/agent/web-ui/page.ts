/**
 * The HTTP routes of the agent's web UI. Each view has a URL and a JSON document, and all assets
 * are served by the agent itself.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Logger } from 'pino';
import type { DwcpNode } from '../../api/node.ts';
import { MigrationForwarder } from '../admin/forwarding.ts';
import { SESSION_TTL_MS, WebUiAccess } from './access.ts';
import { parseAction, performAction, REQUIRED_PERMISSIONS } from './actions.ts';
import { isCrossOrigin } from './cross-origin.ts';
import { eventsDocument } from './events.ts';
import { readStaticFiles } from './files.ts';
import { TrafficHistory } from './history.ts';
import { isAllowedHostHeader } from './host-check.ts';
import { answerError, answerFile, answerJson, answerRefusal, cookieOf, readBody } from './http.ts';
import { FEED_CLIENTS_MAX, LiveFeed } from './live-feed.ts';
import { OtherHosts } from './other-hosts.ts';
import type { WebUiAction } from './permissions.ts';
import { VIEWS, type View, WebUiViewBuilder } from './views.ts';

const SECURITY_HEADERS = {
  'content-security-policy': "default-src 'self'; frame-ancestors 'none'; base-uri 'none'",
  'x-content-type-options': 'nosniff',
  'referrer-policy': 'no-referrer',
  'cache-control': 'no-store',
} as const;

const SESSION_CHECK_INTERVAL_MS = 2_000;

export interface WebUiOptions {
  /** Names under which operators reach this agent, besides its address and `localhost`. */
  readonly hosts?: readonly string[];
  /** The login links and sessions. Without it, no browser can log in. */
  readonly access?: WebUiAccess;
  /** The allowed actions. Without any, the web UI is read-only. */
  readonly actions?: readonly WebUiAction[] | undefined;
  /** The way to other hosts' agents, if the admin service has one already. */
  readonly migrations?: MigrationForwarder;
  readonly logger?: Logger;
}

interface HttpExchange {
  readonly request: IncomingMessage;
  readonly response: ServerResponse;
  /**
   * The name of the logged-in operator. Empty if the route needs no login and nobody is logged in.
   */
  readonly operator: string;
}

interface Route {
  readonly method: 'GET' | 'POST';
  /** A public route needs no login, and so must not serve cluster data. */
  readonly isPublic?: true;
  readonly serve: (exchange: HttpExchange) => void | Promise<void>;
}

type ViewReader = (query: URLSearchParams) => unknown;

export class WebUi {
  readonly #node: DwcpNode;
  readonly #options: WebUiOptions;
  readonly #access: WebUiAccess;
  /**
   * The cookie's name includes the host id, because cookies ignore ports and two agents may share
   * an address.
   */
  readonly #cookieName: string;
  readonly #migrations: MigrationForwarder;
  readonly #otherHosts: OtherHosts;
  readonly #history: TrafficHistory;
  readonly #feed: LiveFeed;
  readonly #files = readStaticFiles();
  /** The document of each view, by the view's name. */
  readonly #viewReaders: ReadonlyMap<string, ViewReader>;

  constructor(node: DwcpNode, options: WebUiOptions) {
    this.#migrations = options.migrations ?? new MigrationForwarder(node);
    this.#otherHosts = new OtherHosts(node, this.#migrations);
    const views = new WebUiViewBuilder(node, options.actions ?? [], this.#otherHosts);
    const readView = (view: View) => async () => {
      await this.#otherHosts.whenCurrent();
      return views.list(view, performance.now());
    };
    this.#node = node;
    this.#options = options;
    this.#access = options.access ?? new WebUiAccess();
    this.#cookieName = `dwcp-${node.id}`;
    this.#history = new TrafficHistory(node);
    this.#feed = new LiveFeed(() => views.all(performance.now()));
    this.#viewReaders = new Map<string, ViewReader>([
      ...VIEWS.map((view) => [view, readView(view)] as const),
      ['overview', readView('group')],
      ['events', (query) => eventsDocument(node, query)],
      ['history', () => this.#history.columns()],
      ['why', (query) => node.placement.explain(query.get('vm') ?? '')],
      ['plans', () => node.placement.plans()],
      ['flags', () => node.flags.list()],
    ]);
  }

  /**
   * Handles the request and returns true, or returns false if the path does not belong to the web
   * UI.
   */
  answer(request: IncomingMessage, response: ServerResponse): boolean {
    const route = this.#routeOf(request);
    if (route === null) return false;
    for (const [header, value] of Object.entries(SECURITY_HEADERS))
      response.setHeader(header, value);
    this.#authorizeAndServe(route, request, response).catch((error) =>
      answerError(response, error),
    );
    return true;
  }

  close(): void {
    this.#history.close();
    this.#feed.close();
  }

  #routeOf({ url = '/', headers }: IncomingMessage): Route | null {
    const [path = '/', query] = url.split('?', 2);
    // Login needs a POST, so that a link-preview bot cannot use up a single-use link.
    if (path === '/login')
      return { method: 'POST', isPublic: true, serve: (each) => this.#logIn(each) };
    if (path === '/actions') return { method: 'POST', serve: (each) => this.#serveAction(each) };
    if (path === '/feed') return { method: 'GET', serve: (each) => this.#serveLiveFeed(each) };
    const read = this.#viewReaders.get(path.slice(1).replace(/\.json$/, ''));
    if (read && (path.endsWith('.json') || headers.accept?.startsWith('application/json'))) {
      const serve = async ({ response }: HttpExchange) =>
        answerJson(response, 200, await read(new URLSearchParams(query)));
      return { method: 'GET', serve };
    }
    const file = this.#files.get(read || path === '/' ? '/page/index.html' : path);
    if (file === undefined) return null;
    return {
      method: 'GET',
      isPublic: true,
      serve: ({ request, response }) => answerFile(request, response, file),
    };
  }

  /** Every route passes these checks, in this order. */
  async #authorizeAndServe(
    route: Route,
    request: IncomingMessage,
    response: ServerResponse,
  ): Promise<void> {
    const { headers, socket } = request;
    const method = request.method === 'HEAD' ? 'GET' : request.method;
    if (!isAllowedHostHeader(headers.host, socket.localAddress, this.#options.hosts ?? [])) {
      return answerRefusal(
        response,
        400,
        "Use the agent's IP address, or add this host name to metrics.hosts.",
      );
    }
    if (method !== route.method)
      return answerRefusal(response, 405, `Only ${route.method} works here.`);
    if (method === 'POST' && isCrossOrigin(headers)) {
      return answerRefusal(response, 403, 'Cross-origin requests are refused.');
    }
    const operator = this.#access.operatorOf(cookieOf(request, this.#cookieName));
    if (operator === null && !route.isPublic) {
      return answerRefusal(response, 401, 'Run "dwcp ui", and open the link that it prints.');
    }
    await route.serve({ request, response, operator: operator ?? '' });
  }

  async #logIn({ request, response }: HttpExchange): Promise<void> {
    const session = this.#access.redeemLoginSecret(await readBody(request));
    if (session === null)
      return answerRefusal(
        response,
        401,
        'This link was already used or has expired. Get a new one with "dwcp ui".',
      );
    const maxAge = `Max-Age=${SESSION_TTL_MS / 1000}`;
    const value = `${this.#cookieName}=${session}; HttpOnly; SameSite=Strict; Path=/; ${maxAge}`;
    response.writeHead(204, { 'set-cookie': value }).end();
  }

  async #serveAction({ request, response, operator }: HttpExchange): Promise<void> {
    const { actions = [], logger } = this.#options;
    const action = parseAction(await readBody(request));
    if (!actions.includes(REQUIRED_PERMISSIONS[action.type])) {
      return answerRefusal(
        response,
        403,
        `To allow this, add "${REQUIRED_PERMISSIONS[action.type]}" to page.actions on ${this.#node.id}.`,
      );
    }
    logger?.info(
      { audit: 'page', operator, wish: action },
      'an operator used an action of the web UI',
    );
    answerJson(response, 202, await performAction(this.#node, this.#migrations, action, operator));
  }

  async #serveLiveFeed({ request, response }: HttpExchange): Promise<void> {
    await this.#otherHosts.whenCurrent();
    if (response.destroyed) return;
    if (!this.#feed.connect(response, request.headers['last-event-id'] as string | undefined)) {
      return answerRefusal(
        response,
        503,
        `${FEED_CLIENTS_MAX} browser tabs are connected already. Close one.`,
      );
    }
    // A stream is one long request, and must not outlive its session.
    const session = cookieOf(request, this.#cookieName);
    const closeIfExpired = (): unknown => this.#access.operatorOf(session) ?? response.destroy();
    const timer = setInterval(closeIfExpired, SESSION_CHECK_INTERVAL_MS).unref();
    response.once('close', () => clearInterval(timer));
  }
}
