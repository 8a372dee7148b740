/// <reference lib="esnext.disposable" preserve="true" />

export type { LockOptions } from "./arguments.js";
export { type Block, type JobOptions, type Run, Tenure } from "./client.js";
export * from "./errors.js";
export type { Grant } from "./grant.js";
export type { ClientOptions } from "./settings.js";
