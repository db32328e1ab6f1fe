// Derives from proto/admin.proto what protobufjs does not generate: the list of the service's RPCs,
// and the type of each message as `src/actors/admin-wire/messages.ts` decodes it, with every field set.
import protobuf from 'protobufjs';
import { decodedTypeOf, qualifiedName } from './wire-types.mjs';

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
    code: `\nexport const adminRpcs = ${table((message) => `() => ${qualifiedName(message)}`)};\n`,
    types: [
      `\nexport const adminRpcs: ${table((message) => `() => typeof ${qualifiedName(message)}`)};`,
      `export interface AdminRpcs ${table((message) => `admin.${typeName(message)}`)}`,
      `export namespace admin {\n${[...messages].map(declaration).join('')}}\n`,
    ].join('\n'),
  };
}

const messagesOf = (rpc) => [rpc.resolvedRequestType, rpc.resolvedResponseType];
const typeName = (message) => message.fullName.replace(/^\.dwcp\.(Admin)?|\./g, '');

function row(rpc, refer) {
  const [request, response] = messagesOf(rpc).map(refer);
  const fields = [
    `path: '/${qualifiedName(rpc.parent)}/${rpc.name}'`,
    `request: ${request}, requestStream: ${rpc.requestStream === true}`,
    `response: ${response}, responseStream: ${rpc.responseStream === true}`,
  ];
  return `  ${rpc.name[0].toLowerCase()}${rpc.name.slice(1)}: { ${fields.join(', ')} },\n`;
}

function declaration(message) {
  const fields = message.fieldsArray.map(
    (field) => `    ${field.name}: ${decodedTypeOf(field, typeName)};\n`,
  );
  return `  interface ${typeName(message)} {\n${fields.join('')}  }\n`;
}
