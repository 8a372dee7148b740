/// <reference lib="esnext.disposable" preserve="true" />
/// <reference lib="es2022.error" preserve="true" />
/// <reference types="node" preserve="true" />

export type { LockOptions, Names } from "./arguments.js";
export type { Block } from "./blocks.js";
export {
  type CloseOptions,
  type JobOptions,
  type Locks,
  type OnceOptions,
  type ReadOptions,
  Tenure,
  type TryOptions,
} from "./client.js";
export * from "./errors.js";
export { FakeTenure } from "./fake.js";
export type { Grant } from "./grant.js";
export type { Run } from "./once.js";
export type { ClientOptions } from "./settings.js";
