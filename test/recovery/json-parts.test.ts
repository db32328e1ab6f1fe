/** JSON in parts is exactly what `JSON` reads and writes, because older releases check the same sum. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { parseJsonParts, stringifyInParts } from '../../src/actors/recovery/json-parts.ts';
import { readJson } from '../../src/util/input/json.ts';
import { runSlice } from '../../src/util/slices.ts';
import { fc } from '../util/fast-check.ts';

const awkward = fc.string({ unit: fc.constantFrom(...'"\\[]{},:\nü1'), maxLength: 4 });
const { value } = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 5 },
    fc.oneof(awkward, fc.integer(), fc.constant(null)),
    fc.array(tie('value'), { maxLength: 3 }),
    fc.dictionary(awkward, fc.oneof(tie('value'), fc.constant(undefined)), { maxKeys: 3 }),
  ),
}));
const OPTIONS = { seed: 1, numRuns: 1_000 };

it('the incremental JSON writer produces the same text as JSON.stringify', () => {
  const property = fc.property(
    value,
    fc.nat(3),
    fc.constantFrom('', '  '),
    (each, levels, indent) =>
      assert.equal(
        [...stringifyInParts(each, levels, indent)].join(''),
        JSON.stringify(each, null, indent),
      ),
  );
  fc.assert(property, OPTIONS);
});

it('the incremental JSON parser agrees with JSON.parse, however the text is split or corrupted', () => {
  const damage = fc.option(fc.tuple(fc.nat(), awkward), { freq: 2 });
  const property = fc.property(value, fc.nat(3), fc.nat(6), damage, (each, levels, size, hurt) => {
    const sound = JSON.stringify(each);
    const at = (hurt?.[0] ?? 0) % sound.length;
    const text = hurt === null ? sound : sound.slice(0, at) + hurt[1] + sound.slice(at + 1);
    const parts = text.match(RegExp(`.{1,${size + 1}}`, 'gs')) ?? [];
    const read = runSlice({ nowUs: () => 0 }, parseJsonParts(parts, levels)).value;
    assert.equal(JSON.stringify(read), JSON.stringify(readJson(text)));
  });
  fc.assert(property, OPTIONS);
});

it('the incremental JSON parser gives up on what it could only parse in one long step', () => {
  for (const opening of ['[', '[[[[']) {
    const parts = [opening, ...Array(100).fill('1,'.repeat(2 ** 17))].values();
    assert.equal(runSlice({ nowUs: () => 0 }, parseJsonParts(parts, 3)).value, null);
    assert.ok([...parts].length > 50, 'the rest is not read');
  }
});
