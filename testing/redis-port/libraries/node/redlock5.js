import Redlock, { ResourceLockedError } from "redlock";
import { clients, serve, work } from "./driver.js";

const redlock = new Redlock(clients, { retryCount: 0 });
let lock;

// Redlock throws the same error after a refusal and after a failure. Only the votes show which it was.
async function expectRefusal(error) {
  if (!error.attempts) throw error;
  for (const { votesAgainst } of await Promise.all(error.attempts)) {
    for (const cause of votesAgainst.values()) {
      if (!(cause instanceof ResourceLockedError)) throw cause;
    }
  }
}

async function attempt(action, success, refusal) {
  try {
    await action();
    return success;
  } catch (error) {
    await expectRefusal(error);
    return refusal;
  }
}

await serve({
  acquire: (ttl, names) => attempt(async () => (lock = await redlock.acquire(names, ttl)), "granted", "held"),
  async extend(ttl) {
    if (lock.expiration < Date.now()) return "lost";
    return attempt(async () => (lock = await lock.extend(ttl)), "extended", "lost");
  },
  release: () => attempt(() => lock.release(), "released", "lost"),
  async example() {
    let held = await new Redlock(clients).acquire(["example"], 5000);
    try {
      await work();
      held = await held.extend(5000);
    } finally {
      await held.release();
    }
    return "done";
  },
});
