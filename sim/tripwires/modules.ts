/**
 * Guards the functions that built-in modules export. A function or a module that is not named here
 * is refused, so that a new release of Node opens no way to the real machine.
 */
import { EventEmitter } from 'node:events';
import Module, { builtinModules } from 'node:module';
import {
  DISK_ADVICE,
  NETWORK_ADVICE,
  ORDERING_ADVICE,
  PROCESS_ADVICE,
  RANDOMNESS_ADVICE,
} from './check.ts';
import { builtIn, functionsOf, guard } from './guard.ts';

/**
 * These are not even loaded here, since loading some has effects. They compute, or they use the
 * machine only through the other modules, or they have guards of their own.
 */
const UNGUARDED_MODULES = anyOf(
  '_.* assert.* async_hooks buffer console constants diagnostics_channel domain events module',
  'path.* perf_hooks punycode querystring readline.* repl sea sqlite stream.* string_decoder sys',
  'test.* timers.* url util.* vm zlib',
);

interface Rule {
  readonly instead: string;
  /** The functions that stay real. */
  readonly harmless?: RegExp;
}

const RULES: Readonly<Record<string, Rule>> = {
  child_process: { instead: PROCESS_ADVICE },
  cluster: { instead: PROCESS_ADVICE },
  crypto: {
    instead: RANDOMNESS_ADVICE,
    harmless: anyOf(
      'Certificate (Dec|C)ipher(iv)? DiffieHellman(Group)? ECDH Hash Hmac KeyObject Sign Verify',
      'X509Certificate create.* get(Cipher.*|Curves|DiffieHellman|Fips|Hashes) hash secureHeapUsed',
      '(private|public)(De|En)crypt (argon2|checkPrime|hkdf|pbkdf2|scrypt)Sync timingSafeEqual',
      // It calls the guarded method of `webcrypto`.
      'getRandomValues',
    ),
  },
  dgram: { instead: NETWORK_ADVICE },
  dns: { instead: NETWORK_ADVICE },
  'dns/promises': { instead: NETWORK_ADVICE, harmless: anyOf('getServers getDefaultResultOrder') },
  // The streams open their files through the guarded functions.
  fs: { instead: DISK_ADVICE, harmless: anyOf('Stats Dirent (File)?(Read|Write)Stream') },
  'fs/promises': { instead: DISK_ADVICE },
  http: {
    instead: NETWORK_ADVICE,
    // These reach the network only through the guarded methods of sockets and servers.
    harmless: anyOf(
      '[A-Z].* _connectionListener createServer get request validateHeader(Name|Value)',
    ),
  },
  http2: {
    instead: NETWORK_ADVICE,
    harmless: anyOf('get.*Settings Http2Server(Request|Response)'),
  },
  https: { instead: NETWORK_ADVICE, harmless: anyOf('Agent Server createServer') },
  inspector: { instead: PROCESS_ADVICE, harmless: anyOf('url') },
  'inspector/promises': { instead: PROCESS_ADVICE, harmless: anyOf('url') },
  net: {
    instead: NETWORK_ADVICE,
    harmless: anyOf('[A-Z].* _normalizeArgs connect create(Connection|Server) get.* isIP(v4|v6)?'),
  },
  os: {
    instead: PROCESS_ADVICE,
    harmless: anyOf('arch endianness getPriority homedir machine platform tmpdir type userInfo'),
  },
  process: {
    instead: PROCESS_ADVICE,
    harmless: anyOf(
      'cwd get(e?[ug]id|groups) resourceUsage threadCpuUsage',
      'getActiveResourcesInfo _getActive(Handles|Requests) assert emitWarning _rawDebug ref unref',
      '(has|set)UncaughtExceptionCaptureCallback _fatalException _tickCallback setSourceMapsEnabled',
      // What these return has its own guards, unless it is a native addon.
      'getBuiltinModule binding _linkedBinding dlopen',
      // A test runner's child prints through its parent.
      '_?send',
    ),
  },
  tls: {
    instead: NETWORK_ADVICE,
    harmless: anyOf('Server createServer createSecureContext SecureContext'),
  },
  trace_events: { instead: DISK_ADVICE, harmless: anyOf('getEnabledCategories') },
  tty: { instead: PROCESS_ADVICE, harmless: anyOf('isatty') },
  v8: {
    instead: PROCESS_ADVICE,
    harmless: anyOf(
      '(de)?serialize (Default)?(Des|S)erializer get.*Statistics cachedDataVersionTag GCProfiler',
      'isStringOneByteRepresentation queryObjects setFlagsFromString startCpuProfile',
    ),
  },
  wasi: { instead: PROCESS_ADVICE },
  worker_threads: {
    instead: PROCESS_ADVICE,
    harmless: anyOf(
      'Message(Channel|Port) (is)?[mM]ark(ed)?AsUn.* [gs]etEnvironmentData receiveMessageOnPort',
      'moveMessagePortToContext',
    ),
  },
};

/** These use the thread pool only when they are given a callback. */
const MAYBE_THREADED = ['sign', 'verify', 'diffieHellman', 'encapsulate', 'decapsulate'];

export function guardModules(): void {
  const hasCallback = (args: readonly unknown[]): boolean => typeof args.at(-1) === 'function';
  guard(builtIn('crypto'), 'node:crypto', MAYBE_THREADED, ORDERING_ADVICE, hasCallback);
  guard(process, 'process', ['umask'], PROCESS_ADVICE, ([mask]) => mask !== undefined);
  guard(process.report, 'process.report', ['writeReport'], DISK_ADVICE);
  // A report lists the real interfaces, and asks DNS for the name of each open socket's address.
  guard(process.report, 'process.report', ['getReport'], NETWORK_ADVICE);
  // Loaders add functions of their own to this module, so only these are refused.
  guard(
    Module,
    'node:module',
    ['register', 'enableCompileCache', 'flushCompileCache'],
    PROCESS_ADVICE,
  );
  for (const name of builtinModules.map((each) => each.replace(/^node:/, ''))) {
    if (!UNGUARDED_MODULES.test(name))
      guardModule(name, RULES[name] ?? { instead: PROCESS_ADVICE });
  }
}

function guardModule(name: string, { instead, harmless }: Rule): void {
  const module = builtIn(name);
  // Some functions hide behind getters. Those of `process` open the standard streams instead.
  const names = name === 'process' ? functionsOf(module) : Object.keys(module);
  // Libraries wrap `process.emit` and the like, which makes those own properties.
  const isOfEmitter = (each: string): boolean =>
    module instanceof EventEmitter && each in EventEmitter.prototype;
  const refused = [...new Set([...names, ...functionsOf(module)])].filter(
    (each) => harmless?.test(each) !== true && !isOfEmitter(each),
  );
  guard(module, name === 'process' ? name : `node:${name}`, refused, instead);
}

/** Matches a whole name against patterns that are separated by spaces. */
function anyOf(...lines: string[]): RegExp {
  return new RegExp(`^(?:${lines.join(' ').replaceAll(' ', '|')})$`);
}
