import { text } from "node:stream/consumers";

/** The work of the recipes. It lasts until the test closes standard input. */
export async function pay(account: string, token: number): Promise<object> {
  console.log("paying");
  await text(process.stdin);
  return { account, token };
}
