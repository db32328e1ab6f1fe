/**
 * Checks that a JSON document has every field of an example, with the same type. Extra fields are
 * allowed.
 */
import assert from 'node:assert/strict';

/**
 * In an example, null matches any value, and a list's single element is the pattern for all its
 * elements.
 */
export type Example = null | string | number | boolean | readonly Example[] | ExampleObject;
interface ExampleObject {
  readonly [name: string]: Example;
}

export function assertLike(got: unknown, example: Example, at = '$'): void {
  assert.notEqual(got, undefined, `${at} is gone`);
  if (example === null) return;
  if (typeof example !== 'object') {
    assert.equal(typeof got, typeof example, `${at} is ${JSON.stringify(got)}`);
    return;
  }
  assert.ok(typeof got === 'object' && got !== null, `${at} is ${JSON.stringify(got)}`);
  if (Array.isArray(example)) {
    assert.ok(Array.isArray(got), `${at} is no list`);
    const [each] = example as readonly Example[];
    if (each === undefined) return;
    for (const [index, element] of got.entries()) assertLike(element, each, `${at}[${index}]`);
    return;
  }
  for (const [name, field] of Object.entries(example)) {
    assertLike((got as Record<string, unknown>)[name], field, `${at}.${name}`);
  }
}
