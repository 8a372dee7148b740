import type { Grant, Locks } from "tenure";

const { signal } = new AbortController();
const grant: Grant = {
  name: "a",
  fullName: "a",
  token: 1,
  tokens: { a: 1 },
  waited: 0,
  isValid: true,
  loss: undefined,
  signal,
  stopSignal: signal,
  release: async () => {},
  handOver: async () => "",
  [Symbol.asyncDispose]: async () => {},
};

export const locks: Pick<Locks, "lock"> = { lock: async () => grant };
