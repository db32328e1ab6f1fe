/**
 * The plain HTTP server for `/metrics`, `/health`, `/ready` and the web UI. It should listen on loopback or a
 * private address.
 */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { DwcpNode } from '../api/node.ts';
import type { HostPort } from '../ports/transport.ts';
import { DwcpError } from '../util/errors.ts';
import { formatAddress } from '../util/input/address.ts';
import { healthOf } from './health.ts';
import { collectAgentMetrics } from './metrics.ts';
import { TraceExporter } from './telemetry/otlp.ts';
import { isAllowedHostHeader } from './web-ui/host-check.ts';
import { WebUi, type WebUiOptions } from './web-ui/page.ts';

const REQUEST_TIMEOUT_MS = 10_000;
const LISTEN_RETRY_MS = 1_000;
const CONNECTIONS_MAX = 64;

export interface MetricsServer {
  readonly port: number;
  close(): Promise<void>;
}

/**
 * If `hosts` is not empty, `/metrics` and `/health` refuse requests with an unknown Host header, as
 * the web UI does.
 */
export interface MetricsOptions extends WebUiOptions {
  /** The URL of an OpenTelemetry collector. Without it, no spans are recorded. */
  readonly tracesEndpoint?: string | undefined;
  /** If the address is taken, logs that and keeps trying, instead of failing. */
  readonly waitsForAddress?: boolean;
}

export async function startMetricsServer(
  node: DwcpNode,
  listen: HostPort,
  options: MetricsOptions = {},
): Promise<MetricsServer> {
  const { hosts = [], logger, tracesEndpoint } = options;
  const metrics = collectAgentMetrics(node, logger);
  const page = new WebUi(node, options);
  let hasWarned = false;
  const isHostHeaderRefused = ({ headers, socket }: IncomingMessage): boolean => {
    if (isAllowedHostHeader(headers.host, socket.localAddress, hosts)) return false;
    if (hosts.length > 0) return true;
    // `metrics.hosts` is not configured, so only warn about the unknown Host header. Refusing the
    // request would break existing Prometheus scrapers.
    if (!hasWarned)
      logger?.warn(
        { host: headers.host },
        'metrics were requested under a host name that is not in metrics.hosts',
      );
    hasWarned = true;
    return false;
  };
  const server = createServer((request, response) => {
    if (page.answer(request, response)) return;
    const path = (request.url ?? '/').split('?')[0];
    if (isHostHeaderRefused(request))
      response.writeHead(400).end('add this host name to metrics.hosts\n');
    else if (path === '/health') answerHealth(node, response);
    else if (path === '/ready') answerReady(node, response);
    else if (path === '/metrics') {
      metrics.registry.metrics().then(
        (text) => response.setHeader('content-type', metrics.registry.contentType).end(text),
        (error: unknown) => response.writeHead(500).end(String(error)),
      );
    } else response.writeHead(404).end('only /metrics, /health, /ready and the web UI at /\n');
  });
  server.maxConnections = CONNECTIONS_MAX;
  server.requestTimeout = REQUEST_TIMEOUT_MS;
  let listenTimer: NodeJS.Timeout | undefined;
  try {
    await listenOn(server, listen);
  } catch (err) {
    if (!options.waitsForAddress) {
      metrics.close();
      page.close();
      throw err;
    }
    logger?.warn({ err }, 'no metrics and no web UI until their address is free');
    listenTimer = setInterval(() => {
      if (server.listening) clearInterval(listenTimer);
      else server.listen(listen.port, listen.host);
    }, LISTEN_RETRY_MS);
  }
  const traces = tracesEndpoint ? new TraceExporter(node, tracesEndpoint, logger) : null;
  return {
    port: (server.address() as AddressInfo | null)?.port ?? listen.port,
    close: async () => {
      clearInterval(listenTimer);
      await traces?.close();
      metrics.close();
      page.close();
      server.closeAllConnections();
      return new Promise((resolve) => server.close(() => resolve()));
    },
  };
}

/**
 * Always reports this agent as healthy. Unreachable peers are listed, but do not make it unhealthy.
 */
function answerHealth(node: DwcpNode, response: ServerResponse): void {
  const peers = Object.fromEntries(node.peers().map((peer) => [peer.id, peer.connected]));
  response.setHeader('content-type', 'application/json');
  response.end(
    `${JSON.stringify({ ok: true, node: node.id, guests: node.guests().length, peers })}\n`,
  );
}

/** Answers 503 while this host cannot take part in decisions about VMs. It names no VM or host. */
function answerReady(node: DwcpNode, response: ServerResponse): void {
  const { isReady, hasQuorum } = healthOf(node);
  response.writeHead(isReady ? 200 : 503, { 'content-type': 'application/json' });
  response.end(`${JSON.stringify({ ready: isReady, hasQuorum, node: node.id })}\n`);
}

function listenOn(server: Server, listen: HostPort): Promise<void> {
  return new Promise((resolve, reject) => {
    // The listener stays, because a later error, such as a failed accept, must not end the agent.
    server.on('error', (cause: NodeJS.ErrnoException) =>
      reject(
        new DwcpError(
          'ERR_DWCP_LISTEN',
          `cannot listen on ${formatAddress(listen)} for metrics: ${cause.code}`,
          { hint: 'Free the port, or choose another with metrics.listen.', cause },
        ),
      ),
    );
    server.listen(listen.port, listen.host, () => resolve());
  });
}
