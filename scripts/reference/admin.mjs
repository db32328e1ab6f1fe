// The reference of the admin service, made from proto/admin.proto and its comments.
import { fileURLToPath } from 'node:url';
import protobuf from 'protobufjs';

const INTRODUCTION = `Each agent serves the gRPC service \`dwcp.Admin\` at \`admin.listen\`, and the \`dwcp\` command is its client. The messages are in
\`proto/admin.proto\` of the npm package, or of \`/usr/lib/dwcp\`. As root on host \`a\`:

\`\`\`sh
grpcurl -import-path /usr/lib/dwcp/proto -proto admin.proto -cacert /etc/dwcp/ca.pem \\
  -cert /etc/dwcp/a.pem -key /etc/dwcp/a.key.pem -servername a 127.0.0.1:7002 dwcp.Admin/Status
\`\`\`

- A caller needs the host's own certificate, or that of an [operator](../how-to/certificates.md). Either may make every call.
- With \`/etc/dwcp/agent.yaml\`, the command starts faster through a private socket in \`/run/dwcp-admin\`. Only the agent's own user can open it, and
  its calls count as made with the host's certificate.
- The server's name is the host's name. A certificate from 0.3.0 lacks it until it is [renewed](../how-to/certificates.md).
- A refused call has the status \`FAILED_PRECONDITION\`. Its trailer \`dwcp-error-bin\` is JSON with the [code](errors.md), message and hint.
- An agent ignores fields that it does not know, and answers an unknown call with \`UNIMPLEMENTED\`.`;

/** Returns the paragraphs of the page. */
export function adminPage() {
  const file = fileURLToPath(new URL('../../proto/admin.proto', import.meta.url));
  const root = new protobuf.Root().loadSync(file, { alternateCommentMode: true });
  const calls = root.lookupService('dwcp.Admin').methodsArray.map(describeCall);
  return ['# The admin service', INTRODUCTION, '## Calls', calls.join('\n')];
}

function describeCall({ name, comment, requestType, requestStream, responseType, responseStream }) {
  const message = (type, isStream) => (isStream ? `stream ${type}` : type);
  const request = message(requestType, requestStream);
  const signature = `${name}(${request}) returns (${message(responseType, responseStream)})`;
  return `- \`${signature}\`${comment ? `: ${comment.replaceAll('\n', ' ')}` : ''}`;
}
