import assert from "node:assert/strict";
import sqlite from "node-sqlite3-wasm";
import { FakeTenure } from "tenure";
import { saveTotal } from "./fencing.mjs";

const db = new sqlite.Database();
db.exec("CREATE TABLE invoice (id INT, total INT, token BIGINT NOT NULL DEFAULT 0)");
db.exec("INSERT INTO invoice (id) VALUES (42)");

const locks = new FakeTenure();
const paused = await locks.lock("invoice/42");
locks.lose("invoice/42");
await locks.withLock("invoice/42", (grant) => saveTotal(db, 995, grant));
assert.throws(() => saveTotal(db, 990, paused), /late write/);
console.log(db.get("SELECT total FROM invoice").total);
