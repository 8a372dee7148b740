/** The driver for the conformance suite: see `docs/design/clients.md`. */

import { createInterface } from "node:readline";
import { type Grant, LockHeldError, LockLostError, Tenure, TenureError } from "../src/index.js";

const locks = new Tenure({ sessionTtl: Number(process.env.TENURE_TTL) * 1000 });
const acquires = new Map<string, AbortController>();
const grants = new Map<string, Grant>();

async function acquire(id: string, name: string, wait: string): Promise<void> {
  const controller = new AbortController();
  acquires.set(id, controller);
  const grant = await locks.lock(name, {
    wait: wait === "forever" ? Infinity : Number(wait) * 1000,
    signal: controller.signal,
  });
  grants.set(id, grant);
  console.log(`granted ${id} ${grant.token}`);
  const { signal } = grant;
  signal.addEventListener("abort", () => {
    if (signal.reason instanceof LockLostError) console.log(`lost ${id} ${signal.reason.reason}`);
  });
}

async function execute(line: string): Promise<void> {
  const [command, id = "", name = "", wait = ""] = line.split(" ");
  try {
    switch (command) {
      case "acquire":
        return await acquire(id, name, wait);
      case "cancel":
        acquires.get(id)?.abort();
        return console.log(`cancelled ${id}`);
      case "check":
        return console.log(`${grants.get(id)?.isValid ? "valid" : "invalid"} ${id}`);
      case "release":
        await grants.get(id)?.release();
        return console.log(`released ${id}`);
      case "close":
        await locks.close();
        return console.log(`closed ${id}`);
      default:
        throw new Error(`unknown command: ${line}`);
    }
  } catch (error) {
    if (error instanceof LockHeldError) console.log(`held ${id}`);
    else if (error instanceof TenureError) console.log(`error ${id} ${error.code}`);
    else if (error !== acquires.get(id)?.signal.reason) throw error;
  }
}

for await (const line of createInterface({ input: process.stdin })) void execute(line);
await locks.close();
