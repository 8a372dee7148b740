// The settings and commands of the drivers that use ioredis.
import { createInterface } from "node:readline";
import Redis from "ioredis";

const { REDIS_ADDRESSES, REDIS_MASTER: name, REDIS_PASSWORD: password } = process.env;
const addresses = REDIS_ADDRESSES.split(",").map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});
const timeouts = process.env.REDIS_DETECTS_SILENCE ? { failoverDetector: true, sentinelCommandTimeout: 2000 } : {};
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

export const clients = name
  ? [new Redis({ sentinels: addresses, name, password, ...timeouts })]
  : addresses.map(({ host, port }) => new Redis({ host, port, password }));

export async function work() {
  console.log("working");
  await lines.next();
}

export async function serve(commands) {
  for await (const line of lines) {
    const [command, milliseconds, ...names] = line.split(" ");
    try {
      console.log(await commands[command](Number(milliseconds), names));
    } catch (error) {
      console.log(`error ${error}`);
    }
  }
  process.exit();
}
