import assert from "node:assert/strict";
import sqlite from "node-sqlite3-wasm";
import { FakeTenure } from "tenure";
import { updateTotal } from "./fencing.mjs";

const db = new sqlite.Database();
db.exec("CREATE TABLE invoice (id INT, total INT, token BIGINT NOT NULL DEFAULT 0)");
db.exec("INSERT INTO invoice (id, total) VALUES (42, 980)");

const locks = new FakeTenure();
const paused = await locks.lock("invoice/42");
// The next holder has read, and has not written yet, when the paused one writes.
let resume;
const late = updateTotal(db, paused, () => new Promise((resolve) => (resume = resolve)));
locks.lose("invoice/42");
await locks.withLock("invoice/42", (grant) =>
  updateTotal(db, grant, async (total) => {
    resume(990);
    await assert.rejects(late, /late write/);
    return total + 15;
  }),
);
await assert.rejects(updateTotal(db, paused, assert.fail), /late holder/);
console.log(db.get("SELECT total FROM invoice").total);
