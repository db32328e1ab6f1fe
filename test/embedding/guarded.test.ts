import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { finalize, firstValueFrom, map, type Observable, Subject, share, take, tap } from 'rxjs';
import { guardObservable } from '../../src/actors/embedder/guarded.ts';

function fail(): never {
  throw new Error('planted');
}

const USES: Readonly<Record<string, readonly [number, (values$: Observable<number>) => unknown]>> =
  {
    'a function': [2, (values$) => values$.subscribe(fail)],
    'an async function': [2, (values$) => values$.subscribe(async () => fail())],
    'an observer': [3, (values$) => values$.subscribe({ next: fail, complete: fail })],
    'a piped subscriber': [2, (values$) => values$.pipe(map(String)).pipe(share()).subscribe(fail)],
    'an operator': [1, (values$) => values$.pipe(tap(fail)).subscribe()],
    'an error handler': [1, (values$) => values$.pipe(tap(fail)).subscribe({ error: fail })],
    'a teardown': [1, (values$) => values$.pipe(finalize(fail)).subscribe()],
  };

for (const [name, [count, use]] of Object.entries(USES)) {
  test(`an exception in ${name} is reported, and other subscribers keep receiving values`, async () => {
    const source = new Subject<number>();
    const reports: string[] = [];
    const values$ = guardObservable(source, 'values$', ({ code, message }) =>
      reports.push(code + message),
    );
    const seen: number[] = [];
    use(values$);
    values$.subscribe((value) => seen.push(value));
    source.next(1);
    source.next(2);
    source.complete();
    await turn();
    assert.deepEqual(seen, [1, 2]);
    assert.equal(reports.length, count);
    for (const each of reports) assert.match(each, /HANDLER_FAILED.* values\$ threw: .*planted/s);
  });
}

test('unsubscribing from a guarded observable unsubscribes from its source', async () => {
  const source = new Subject<number>();
  const values$ = guardObservable(source, 'values$', assert.ifError);
  values$.pipe(map(String)).subscribe().unsubscribe();
  values$.pipe(take(1)).subscribe();
  const first = firstValueFrom(values$);
  source.next(1);
  assert.equal(await first, 1);
  assert.equal(source.observed, false);
});
