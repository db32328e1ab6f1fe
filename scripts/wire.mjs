// Generates build/wire from proto/: the message classes, their types, and a private copy of
// protobufjs's runtime. protobufjs keeps its settings in the module, so with the shared copy dwcp
// and the program that embeds it would change each other's decoding.
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { pbjs } from 'protobufjs-cli';
import { adminService } from './wire-admin.mjs';
import { declarations } from './wire-types.mjs';

const root = dirname(dirname(fileURLToPath(import.meta.url)));
const require = createRequire(import.meta.url);
const protoDirectory = join(root, 'proto');
const protoFiles = readdirSync(protoDirectory)
  .filter((name) => name.endsWith('.proto'))
  .map((name) => join(protoDirectory, name));

/** dwcp calls only `encode` and `decode`. */
const UNUSED = ['create', 'verify', 'convert', 'delimited', 'typeurl', 'service'];

/** Replaces the part of protobufjs's bundle that publishes it as a global and as an AMD module. */
const SETTINGS = `// Changed for dwcp: no global is set, and 64-bit fields are decoded as numbers.
    protobuf.util.Long = null;
    protobuf.configure();

    // The original deletes every other field of a oneof, whether it is set or not, which is most of
    // the cost of decoding a short message.
    protobuf.util.oneOfSetter = (names) => {
        const fields = new Set(names);
        return function (chosen) {
            for (const key of Object.keys(this)) if (key !== chosen && fields.has(key)) delete this[key];
        };
    };

    `;

/** For the cores, which may not use `Buffer`. */
const BASE64 = {
  code: 'export const { base64 } = $protobuf.util;\n',
  types: `export const base64: {
  length(text: string): number;
  encode(bytes: Uint8Array, start: number, end: number): string;
  /** Throws if \`text\` is not base64. Returns the count of bytes written. */
  decode(text: string, into: Uint8Array, offset: number): number;
};\n`,
};

function runtime() {
  const read = (path) => readFileSync(require.resolve(`protobufjs/${path}`), 'utf8');
  const bundle = read('dist/minimal/protobuf.js');
  const isolated = patch(bundle, /\/\/ Expose globally.*?(?=\/\/ Be nice to CommonJS)/s, SETTINGS);
  // It would join a longer string from pieces, which V8 keeps as a tree of several times its size.
  const flat = patch(isolated, /TEXT_DECODER_MIN_LENGTH = 64/, 'TEXT_DECODER_MIN_LENGTH = 13');
  return `/*\n${read('LICENSE')}*/\n${patch(flat, /\/\/# sourceMappingURL=.*/, '')}`;
}

/** A command uses a few of the hundreds of classes, so each is made at its first use. */
const DEFINE_LAZILY = `
function $defineLazily(scope, name, make) {
    const define = (property) => $Object.defineProperty(scope, name, { configurable: true, enumerable: true, ...property });
    define({ get: () => define({ value: make(), writable: true })[name] });
}
`;

const COPY_FIELDS = `
function $copyFields(message, properties) {
    for (const [key, value] of $Object.entries(properties)) if (value != null && key !== "__proto__") message[key] = value;
}
`;

async function classes() {
  const code = await promisify(pbjs.main)([
    ...['--target', 'static-module', '--wrap', 'esm', '--force-number', '--path', protoDirectory],
    ...['--no-comments', '--dependency', './protobuf.cjs'],
    ...UNUSED.map((name) => `--no-${name}`),
    ...protoFiles,
  ]);
  const definition = /^ {4}dwcp\.(\w+) = \((function\(\) \{$.*?^ {4}\})\)\(\);/gms;
  // Every constructor has the same loop over its argument, and each command would read all of them.
  const copyLoop = /for \(let keys = \$Object\.keys\(properties\).*\n.*\n.*;/g;
  const lazy = code.replace(definition, '    $$defineLazily(dwcp, "$1", $2);');
  return patch(lazy, copyLoop, '$copyFields(this, properties);') + DEFINE_LAZILY + COPY_FIELDS;
}

function patch(text, pattern, replacement) {
  if (!pattern.test(text)) throw new Error(`protobufjs has changed: nothing matches ${pattern}`);
  return text.replace(pattern, () => replacement);
}

const admin = adminService(join(protoDirectory, 'admin.proto'));
const files = {
  'protobuf.cjs': runtime(),
  'wire.js': (await classes()) + admin.code + BASE64.code,
  'wire.d.ts': declarations(protoFiles) + admin.types + BASE64.types,
};
mkdirSync(join(root, 'build/wire'), { recursive: true });
for (const [name, text] of Object.entries(files)) {
  writeFileSync(join(root, 'build/wire', name), text);
}
