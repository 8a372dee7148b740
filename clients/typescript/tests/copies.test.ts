import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";

const own = await import("../src/index.js");
const other: typeof own = createRequire(import.meta.url)("../package/index.js");

test("instanceof has the same result for the classes of another copy of the package", () => {
  const names = Object.keys(own) as (keyof typeof own)[];
  for (const name of names) {
    assert.notEqual(own[name], other[name]);
    for (const tested of names) {
      const expected = name === tested || Object.prototype.isPrototypeOf.call(own[tested], own[name]);
      assert.equal(Object.create(other[name].prototype) instanceof own[tested], expected, `${name}, ${tested}`);
    }
  }
});

test("instanceof stays exact for a subclass and for other values", () => {
  class BusyError extends own.LockHeldError {}
  assert.ok(new BusyError("held", "") instanceof BusyError);
  assert.ok(!(new own.LockHeldError("held", "") instanceof BusyError));
  for (const value of [null, undefined, "held", new Error()]) assert.ok(!(value instanceof own.TenureError));
});
