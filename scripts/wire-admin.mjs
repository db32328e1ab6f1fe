// Derives from proto/admin.proto what protobufjs does not generate: the list of the service's RPCs,
// and the type of each message as `src/agent/admin/messages.ts` decodes it, with every field set.
import protobuf from 'protobufjs';

/** Returns the text to append to wire.js and to wire.d.ts. */
export function adminService(protoFile) {
  const service = protobuf.loadSync(protoFile).resolveAll().lookupService('dwcp.Admin');
  const rpcs = service.methodsArray;
  const messages = new Set(rpcs.flatMap(messagesOf));
  // The loop also visits the messages that it adds.
  for (const { fieldsArray } of messages) {
    for (const { resolvedType } of fieldsArray) if (resolvedType) messages.add(resolvedType);
  }
  const table = (refer) => `{\n${rpcs.map((rpc) => row(rpc, refer)).join('')}}`;
  return {
    code: `\nexport const adminRpcs = ${table(className)};\n`,
    types: [
      `\nexport const adminRpcs: ${table((message) => `typeof ${className(message)}`)};`,
      `export interface AdminRpcs ${table((message) => `admin.${typeName(message)}`)}`,
      `export namespace admin {\n${[...messages].map(declaration).join('')}}\n`,
    ].join('\n'),
  };
}

const messagesOf = (rpc) => [rpc.resolvedRequestType, rpc.resolvedResponseType];
const className = (message) => message.fullName.slice(1);
const typeName = (message) => message.fullName.replace(/^\.dwcp\.(Admin)?|\./g, '');

function row(rpc, refer) {
  const [request, response] = messagesOf(rpc).map(refer);
  const fields = [
    `path: '/${className(rpc.parent)}/${rpc.name}'`,
    `request: ${request}, requestStream: ${rpc.requestStream === true}`,
    `response: ${response}, responseStream: ${rpc.responseStream === true}`,
  ];
  return `  ${rpc.name[0].toLowerCase()}${rpc.name.slice(1)}: { ${fields.join(', ')} },\n`;
}

function declaration(message) {
  const fields = message.fieldsArray.map((field) => `    ${field.name}: ${typeOf(field)};\n`);
  return `  interface ${typeName(message)} {\n${fields.join('')}  }\n`;
}

const SCALARS = { string: 'string', bool: 'boolean', bytes: 'Uint8Array' };

function typeOf(field) {
  const type = field.resolvedType
    ? typeName(field.resolvedType)
    : (SCALARS[field.type] ?? 'number');
  if (field.map) return `Record<string, ${type}>`;
  if (field.repeated) return `${type}[]`;
  // An `optional` field is a oneof of its own.
  return field.resolvedType || field.partOf ? `${type} | null` : type;
}
