// Declares the classes that protobufjs generates. Its own declarations make every field of a nested
// message optional, although decoding gives each absent field its proto3 default.
//
// `dwcp.Ping` is a decoded message, and `dwcp.IPing` whatever can be encoded as one.
import protobuf from 'protobufjs';

export function declarations(protoFiles) {
  const namespace = protobuf.loadSync(protoFiles).resolveAll().lookup('dwcp');
  return `import type { Reader, Writer } from 'protobufjs';\n\nexport ${declareNested(namespace)}`;
}

function declareNested({ name, nestedArray }) {
  const members = nestedArray.map((member) => {
    if (member instanceof protobuf.Type) return declareMessage(member);
    return member instanceof protobuf.Enum ? declareEnum(member) : '';
  });
  return `namespace ${name} {\n${members.join('')}}\n`;
}

function declareEnum({ name, values }) {
  const members = Object.entries(values).map(([key, value]) => `  ${key} = ${value},\n`);
  return `enum ${name} {\n${members.join('')}}\n`;
}

/**
 * The defaults are on the class's prototype, where a spread misses them. TypeScript leaves getters out
 * of a spread too, so declaring the fields as getters turns that mistake into a type error.
 */
function declareMessage(message) {
  const { name, fieldsArray, oneofsArray, nestedArray } = message;
  const choices = oneofsArray.filter((oneof) => !oneof.isProto3Optional);
  return [
    `interface I${name} {`,
    ...fieldsArray.map(
      (field) => `  ${field.name}?: ${encodableTypeOf(field)} | null | undefined;`,
    ),
    '}',
    `class ${name} {`,
    `  static encode(message: I${name}, writer?: Writer): Writer;`,
    `  static decode(reader: Reader | Uint8Array, length?: number): ${name};`,
    ...fieldsArray.map((field) => `  get ${field.name}(): ${decodedTypeOf(field, qualifiedName)};`),
    ...choices.map(({ name, oneof }) => `  get ${name}(): '${oneof.join("' | '")}' | undefined;`),
    '}',
    nestedArray.length > 0 ? declareNested(message) : '',
  ].join('\n');
}

export const qualifiedName = (type) => type.fullName.slice(1);

const SCALARS = { string: 'string', bool: 'boolean', bytes: 'Uint8Array' };

const isMessage = (field) => field.resolvedType instanceof protobuf.Type;

function valueTypeOf(field, nameOf) {
  return field.resolvedType ? nameOf(field.resolvedType) : (SCALARS[field.type] ?? 'number');
}

export function decodedTypeOf(field, nameOf) {
  const type = valueTypeOf(field, nameOf);
  if (field.map) return `Record<string, ${type}>`;
  if (field.repeated) return `${type}[]`;
  // An `optional` field is a oneof of its own.
  return isMessage(field) || field.partOf ? `${type} | null` : type;
}

function encodableTypeOf(field) {
  const value = valueTypeOf(field, qualifiedName);
  const type = isMessage(field) ? value.replace(/\w+$/, 'I$&') : value;
  if (field.map) return `Readonly<Record<string, ${type}>>`;
  return field.repeated ? `readonly ${type}[]` : type;
}
