import { demand } from "./arguments.js";
import type { Warn } from "./settings.js";
import { within } from "./waiting.js";

export type HeaderValues = Readonly<Record<string, string>>;
export type HeaderFunction = () => HeaderValues | PromiseLike<HeaderValues>;

const OWN_HEADER = /^(host|authorization|connection|content-length|content-type|transfer-encoding)$/i;
const FIRST_CALL_MAX_MS = 5000;
const LATER_CALL_MAX_MS = 250;

/** The caller's headers. If their function fails or is slow, its last result is used, so that keep-alives go on. */
export class ExtraHeaders {
  last: HeaderValues | undefined;
  readonly #source: HeaderValues | HeaderFunction;
  readonly #warn: Warn;
  #isFailing = false;

  constructor(source: HeaderValues | HeaderFunction, warn: Warn) {
    this.#source = source;
    this.#warn = warn;
    if (typeof source !== "function") this.last = source;
  }

  /** Returns nothing if the function has never had a result. */
  async read(): Promise<HeaderValues | undefined> {
    if (typeof this.#source === "function") {
      await within(this.last ? LATER_CALL_MAX_MS : FIRST_CALL_MAX_MS, this.#call(this.#source));
    }
    return this.last;
  }

  async #call(source: HeaderFunction): Promise<void> {
    try {
      this.last = checkHeaders(await source());
      this.#isFailing = false;
    } catch (error) {
      if (!this.#isFailing)
        this.#warn(
          `the function in the option headers has failed, so its last result is used, if any: ${(error as Error | null)?.message}`,
        );
      this.#isFailing = true;
    }
  }
}

/** Lines of `Name: value`. */
export function parseHeaders(text: string): HeaderValues {
  const headers = new Map<string, string>();
  for (const line of text.split("\n").filter((line) => line.trim())) {
    const [, name = "", value = ""] = /^([^:]*):\s*(.*)$/.exec(line.trim()) ?? [];
    headers.set(name, headers.has(name) ? `${headers.get(name)}, ${value}` : value);
  }
  return Object.fromEntries(headers);
}

export function checkHeaders(headers: HeaderValues): HeaderValues {
  const entries = Object.entries(headers).map(([name, value]) => [name, `${value}`.trim()] as const);
  for (const [name, value] of entries) {
    const isValid = /^[\w!#$%&'*+.^`|~-]+$/.test(name) && /^[\t -~]*$/.test(value);
    demand(isValid, "headers (TENURE_HEADERS) must be `Name: value` in ASCII");
    demand(!OWN_HEADER.test(name), `headers (TENURE_HEADERS): the client sets ${name} itself, so remove that header`);
  }
  return Object.fromEntries(entries);
}
