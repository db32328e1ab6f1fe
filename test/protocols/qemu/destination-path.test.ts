import assert from 'node:assert/strict';
import { test } from 'node:test';
import { endpointSchema } from '../../../src/ports/vmm/endpoint.ts';
import { chooseDestinationDataPath } from '../../../src/protocols/qemu/destination/data-path.ts';
import { isOrphan } from '../../../src/protocols/qemu/destination/orphans.ts';

test('the destination chooses the fastest data path that both sides support', () => {
  const choose = (changes: object): string => {
    const dataPathOptions = {
      isDirectOffered: true,
      mayPostcopy: false,
      ...changes,
    };
    const abilities = { hasSharedRam: true, ...changes };
    return chooseDestinationDataPath(dataPathOptions, abilities).kind;
  };
  assert.equal(choose({ mayPostcopy: true }), 'stream');
  assert.equal(choose({ hasSharedRam: false }), 'stream');
  assert.equal(choose({ isDirectOffered: false }), 'stream');
});

test("a malformed data path offer from the destination falls back to QEMU's unmodified migration stream", () => {
  const wire = { memory: 1, takesPages: 'yes', reason: '\u001b[2J', keptDisks: { '/a': 1 } };
  assert.equal(JSON.stringify(endpointSchema.parse(wire)), '{"keptDisks":{}}');
});

test('neither a recorded VM nor a released VM is treated as an orphan', () => {
  const keep = new Set(['/kept']);
  assert.equal(isOrphan({ socketPath: '/kept', isProtected: false }, keep), false);
  assert.equal(isOrphan({ socketPath: null, isProtected: true }, keep), false);
  assert.equal(isOrphan({ socketPath: '/other', isProtected: false }, keep), true);
  assert.equal(isOrphan({ socketPath: null, isProtected: false }, keep), true);
});
