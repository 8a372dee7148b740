import type { Rejection } from "./wire.js";

/** The text that the URL puts before each name. Only requests, responses and `fullName` have it. */
export class Prefix {
  readonly #text: string;

  constructor(text: string) {
    this.#text = text;
  }

  add(name: string): string {
    return this.#text + name;
  }

  /** A deadlock can lead through names that lack it. */
  remove(name: string): string {
    return name.startsWith(this.#text) ? name.slice(this.#text.length) : name;
  }

  /** For a message of the server about one of these names. */
  removeFromMessage(message: string, names: string[]): string {
    const words = ` ${message}`;
    const name = names.find((name) => words.includes(` ${this.add(name)}`));
    return name ? words.replaceAll(` ${this.add(name)}`, () => ` ${name}`).slice(1) : message;
  }

  removeFromRejection(rejection: Rejection, names: string[]): Rejection {
    const { detail, cycle } = rejection;
    return {
      ...rejection,
      detail: detail && this.removeFromMessage(detail, names),
      cycle: cycle?.map((step) => ({ ...step, name: this.remove(step.name), waits_for: this.remove(step.waits_for) })),
    };
  }
}
