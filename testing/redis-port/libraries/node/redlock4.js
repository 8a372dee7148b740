import Redlock from "redlock4";
import { clients, serve, work } from "./driver.js";

const redlock = new Redlock(clients, { retryCount: 0 });
let lock;

// Redlock throws the same error after a refusal and after a failure. Only this event shows which it was.
let failure;
redlock.on("clientError", (error) => (failure = error));

async function attempt(action, success, refusal) {
  failure = undefined;
  try {
    await action();
    return success;
  } catch (error) {
    if (failure || !(error instanceof Redlock.LockError)) throw failure ?? error;
    return refusal;
  }
}

await serve({
  acquire: (ttl, names) => attempt(async () => (lock = await redlock.lock(names, ttl)), "granted", "held"),
  extend: (ttl) => attempt(async () => (lock = await lock.extend(ttl)), "extended", "lost"),
  release: () => attempt(() => lock.unlock(), "released", "lost"),
  async example() {
    // The documentation has a TTL of 1 s, which an election can outlast.
    const held = await new Redlock(clients).lock("example", 5000);
    await work();
    const extended = await held.extend(5000);
    await extended.unlock();
    return "done";
  },
});
