/** dwcp's messages do not depend on how the program that embeds it configures protobufjs. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import protobuf from 'protobufjs';

test('the protobufjs settings of dwcp and of the embedding program do not affect each other', async () => {
  const schema = 'syntax = "proto3"; message Mine { uint64 id = 1; }';
  const id = '18446744073709551557';
  const mine = protobuf.Writer.create().uint32(8).uint64(id).finish();
  protobuf.util.recursionLimit = 0;
  protobuf.Reader.discardUnknown = false;

  const { dwcp } = await import('#wire');
  const Mine = protobuf.parse(schema).root.lookupType('Mine');
  assert.equal(String(Reflect.get(Mine.decode(mine), 'id')), id);
  assert.deepEqual(Object.keys(protobuf.roots), []);

  protobuf.configure();
  protobuf.Reader.prototype.uint64 = () => assert.fail("dwcp used the host program's reader");
  protobuf.Writer.prototype.uint64 = () => assert.fail("dwcp used the host program's writer");
  const terms: [sent: number, varint: string, decoded: number][] = [
    [1, '01', 1],
    [2 ** 53 - 1, 'ffffffffffffff0f', 2 ** 53 - 1],
    [2 ** 63, '80808080808080808001', 2 ** 63],
    [-1, 'ffffffffffffffffff01', 2 ** 64],
  ];
  for (const [term, varint, decoded] of terms) {
    const bytes = dwcp.RaftMessage.encode({ term, preVoteRequest: {} }).finish();
    assert.equal(Buffer.from(bytes).toString('hex'), `20${varint}5200`);
    const unknownField = Buffer.of(0x48, 1);
    const message = dwcp.RaftMessage.decode(Buffer.concat([bytes, unknownField]));
    assert.deepEqual(
      [message.term, message.from, Reflect.get(message, '$unknowns')],
      [decoded, 0, undefined],
    );
  }
});

test('decoding keeps only the last of two fields of a oneof', async () => {
  const { dwcp } = await import('#wire');
  const bytes = dwcp.RaftMessage.encode({ term: 3, voteReply: true, heartbeatReply: 7 }).finish();
  assert.deepEqual({ ...dwcp.RaftMessage.decode(bytes) }, { term: 3, heartbeatReply: 7 });
});
