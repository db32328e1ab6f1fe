/**
 * Guards the functions that built-in modules export. A function or a module that is not named here
 * is refused, so that a new release of Node opens no way to the real machine.
 */
import { EventEmitter } from 'node:events';
import Module, { builtinModules } from 'node:module';
import { CHANCE, DISK, NETWORK, PROCESS, UNORDERED } from './check.ts';
import { builtIn, functionsOf, guard } from './guard.ts';

/**
 * These are not even loaded here, since loading some has effects. They compute, or they use the
 * machine only through the other modules, or they have guards of their own.
 */
const LEFT_ALONE = anyOf(
  '_.* assert.* async_hooks buffer console constants diagnostics_channel domain events module',
  'path.* perf_hooks punycode querystring readline.* repl sea sqlite stream.* string_decoder sys',
  'test.* timers.* url util.* vm',
);

interface Rule {
  readonly instead: string;
  /** The functions that stay real. */
  readonly harmless?: RegExp;
}

const RULES: Readonly<Record<string, Rule>> = {
  child_process: { instead: PROCESS },
  cluster: { instead: PROCESS },
  crypto: {
    instead: CHANCE,
    harmless: anyOf(
      'Certificate (Dec|C)ipher(iv)? DiffieHellman(Group)? ECDH Hash Hmac KeyObject Sign Verify',
      'X509Certificate create.* get(Cipher.*|Curves|DiffieHellman|Fips|Hashes) hash secureHeapUsed',
      '(private|public)(De|En)crypt (argon2|checkPrime|hkdf|pbkdf2|scrypt)Sync timingSafeEqual',
      // It calls the guarded method of `webcrypto`.
      'getRandomValues',
    ),
  },
  dgram: { instead: NETWORK },
  dns: { instead: NETWORK },
  'dns/promises': { instead: NETWORK, harmless: anyOf('getServers getDefaultResultOrder') },
  // The streams open their files through the guarded functions.
  fs: { instead: DISK, harmless: anyOf('Stats Dirent (File)?(Read|Write)Stream') },
  'fs/promises': { instead: DISK },
  http: { instead: NETWORK, harmless: anyOf('validateHeader(Name|Value) (Close|Message)Event') },
  http2: {
    instead: NETWORK,
    harmless: anyOf('get.*Settings Http2Server(Request|Response) create(Secure)?Server'),
  },
  https: { instead: NETWORK },
  inspector: { instead: PROCESS, harmless: anyOf('url') },
  'inspector/promises': { instead: PROCESS, harmless: anyOf('url') },
  net: { instead: NETWORK, harmless: anyOf('isIP(v4|v6)? BlockList SocketAddress') },
  os: {
    instead: PROCESS,
    harmless: anyOf(
      'arch availableParallelism cpus endianness getPriority homedir machine platform release',
      'tmpdir totalmem type userInfo version',
    ),
  },
  process: {
    instead: PROCESS,
    harmless: anyOf(
      'cwd get(e?[ug]id|groups) (available|constrained)Memory resourceUsage threadCpuUsage',
      'getActiveResourcesInfo _getActive(Handles|Requests) assert emitWarning _rawDebug ref unref',
      '(has|set)UncaughtExceptionCaptureCallback _fatalException _tickCallback setSourceMapsEnabled',
      // What these return has its own guards, unless it is a native addon.
      'getBuiltinModule binding _linkedBinding dlopen',
      // A test runner's child prints through its parent.
      '_?send',
    ),
  },
  tls: { instead: NETWORK },
  trace_events: { instead: DISK, harmless: anyOf('getEnabledCategories') },
  tty: { instead: PROCESS, harmless: anyOf('isatty') },
  v8: {
    instead: PROCESS,
    harmless: anyOf(
      '(de)?serialize (Default)?(Des|S)erializer get.*Statistics cachedDataVersionTag GCProfiler',
      'isStringOneByteRepresentation queryObjects setFlagsFromString startCpuProfile',
    ),
  },
  wasi: { instead: PROCESS },
  worker_threads: {
    instead: PROCESS,
    harmless: anyOf(
      'Message(Channel|Port) (is)?[mM]ark(ed)?AsUn.* [gs]etEnvironmentData receiveMessageOnPort',
      'moveMessagePortToContext',
    ),
  },
  // The others work on the thread pool.
  zlib: { instead: UNORDERED, harmless: anyOf('.*Sync [A-Z].* crc32') },
};

/** These use the thread pool only when they are given a callback. */
const MAYBE_THREADED = ['sign', 'verify', 'diffieHellman', 'encapsulate', 'decapsulate'];

export function guardModules(): void {
  const hasCallback = (args: readonly unknown[]): boolean => typeof args.at(-1) === 'function';
  guard(builtIn('crypto'), 'node:crypto', MAYBE_THREADED, UNORDERED, hasCallback);
  guard(process, 'process', ['umask'], PROCESS, ([mask]) => mask !== undefined);
  guard(process.report, 'process.report', ['writeReport'], DISK);
  // Loaders add functions of their own to this module, so only these are refused.
  guard(Module, 'node:module', ['register', 'enableCompileCache', 'flushCompileCache'], PROCESS);
  for (const name of builtinModules.map((each) => each.replace(/^node:/, ''))) {
    if (!LEFT_ALONE.test(name)) guardModule(name, RULES[name] ?? { instead: PROCESS });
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
