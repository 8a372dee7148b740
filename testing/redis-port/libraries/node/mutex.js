import { Mutex } from "redis-semaphore";
import { clients, serve, work } from "./driver.js";

const [client] = clients;
const once = { acquireAttemptsLimit: 1, refreshInterval: 0 };
let held;

function extend({ name, mutex: { identifier } }, lockTimeout) {
  return new Mutex(client, name, { ...once, lockTimeout, identifier, acquiredExternally: true }).tryAcquire();
}

await serve({
  async acquire(lockTimeout, [name]) {
    const mutex = new Mutex(client, name, { ...once, lockTimeout });
    if (!(await mutex.tryAcquire())) return "held";
    held = { name, mutex };
    return "granted";
  },
  extend: async (lockTimeout) => ((await extend(held, lockTimeout)) ? "extended" : "lost"),
  async release() {
    await held.mutex.release();
    return "released";
  },
  async example() {
    const mutex = new Mutex(client, "example");
    await mutex.acquire();
    try {
      await work();
      return (await extend({ name: "example", mutex }, 10000)) ? "done" : "lost";
    } finally {
      await mutex.release();
    }
  },
});
