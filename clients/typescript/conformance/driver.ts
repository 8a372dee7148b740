/** The driver for the conformance suite: see `docs/design/clients.md`. */

import { createInterface } from "node:readline";
import { type Grant, LockHeldError, OutcomeUnknownError, Tenure, TenureError } from "../src/index.js";

const locks = new Tenure({ sessionTtl: Number(process.env.TENURE_TTL) * 1000, logger: { warn } });
const acquires = new Map<string, AbortController>();
const grants = new Map<string, Grant>();
/** The functions that end the work of jobs, with an outcome. */
const runs = new Map<string, (outcome: string | undefined) => void>();
/** The IDs of forgotten grants, by the names of their locks. */
const forgotten = new Map<string | undefined, string>();

function warn(message: string): void {
  console.error(message);
  const id = forgotten.get(/the grant of (\S+) was dropped/.exec(message)?.[1]);
  if (id) console.log(`leaked ${id}`);
}

async function acquire(id: string, [name = "", wait, ...words]: string[]): Promise<void> {
  const { under, permits, at_most = Infinity } = Object.fromEntries(words.map((word) => word.split("=")));
  const controller = new AbortController();
  acquires.set(id, controller);
  const grant = await locks.lock(name, {
    wait: wait === "forever" ? Infinity : Number(wait) * 1000,
    signal: controller.signal,
    under: grants.get(under),
    permits: permits && Number(permits),
    atMost: Number(at_most) * 1000,
  });
  grants.set(id, grant);
  console.log(`granted ${id} ${grant.token}`);
  if (words.includes("plain")) return;
  // Read once: after a pause of the process, another read would abort the signal before it has its listener.
  const { stopSignal } = grant;
  if (stopSignal.aborted) reportStop(id, grant);
  else stopSignal.addEventListener("abort", () => reportStop(id, grant));
}

async function once(id: string, [name = "", every]: string[]): Promise<void> {
  try {
    await locks.once(name, Number(every) * 1000, async () => {
      console.log(`running ${id}`);
      if ((await new Promise((finish) => runs.set(id, finish))) === "failed") throw new Error("the work has failed");
    });
  } catch (error) {
    if (!runs.has(id)) throw error;
  }
  console.log(`${runs.delete(id) ? "ended" : "skipped"} ${id}`);
}

function reportStop(id: string, { stopSignal, loss }: Grant): void {
  console.log(`stop ${id} ${stopSignal.reason.reason}`);
  if (loss) console.log(`lost ${id} ${loss.reason} ${loss.message.replaceAll("\n", " ")}`);
}

function reportError(id: string, error: TenureError): void {
  const code = error instanceof OutcomeUnknownError ? "unavailable" : error.code;
  console.log(`error ${id} ${code} ${error.message.replaceAll("\n", " ")}`);
}

async function execute(line: string): Promise<void> {
  const [command, id = "", ...words] = line.split(" ");
  const durationMs = words[0] === undefined ? undefined : Number(words[0]) * 1000;
  try {
    switch (command) {
      case "acquire":
        return await acquire(id, words);
      case "once":
        return await once(id, words);
      case "finish":
        return runs.get(id)?.(words[0]);
      case "cancel":
        acquires.get(id)?.abort();
        return console.log(`cancelled ${id}`);
      case "check":
        return console.log(`${grants.get(id)?.isValid ? "valid" : "invalid"} ${id}`);
      case "release":
        await grants.get(id)?.release();
        return console.log(`released ${id}`);
      case "close":
        await locks.close({ timeout: durationMs });
        return console.log(`closed ${id}`);
      case "forget":
        forgotten.set(grants.get(id)?.name, id);
        grants.delete(id);
        return void setImmediate(() => globalThis.gc?.());
      case "disturb":
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, durationMs);
        return console.log(`disturbed ${id}`);
      default:
        throw new Error(`unknown command: ${line}`);
    }
  } catch (error) {
    if (error instanceof LockHeldError) console.log(`held ${id}`);
    else if (error instanceof TenureError) reportError(id, error);
    else if (error !== acquires.get(id)?.signal.reason) throw error;
  }
}

for await (const line of createInterface({ input: process.stdin })) void execute(line);
process.exit();
