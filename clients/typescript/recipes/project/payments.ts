import { text } from "node:stream/consumers";

let input: Promise<string> | undefined;

/** The work of the recipes. It lasts until the test closes standard input, and then obeys its signal. */
export async function pay(account: string, token: number, signal?: AbortSignal): Promise<object> {
  console.log("paying");
  input ??= text(process.stdin);
  await input;
  signal?.throwIfAborted();
  return { account, token };
}
