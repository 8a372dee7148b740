/**
 * Makes `instanceof` true for the objects of other copies of this package, too. Next.js bundles it once for pages and once
 * for route handlers, which can share a client.
 */
export function recognizeInAllCopies(classes: Record<string, { prototype: object }>): void {
  for (const [name, marked] of Object.entries(classes)) {
    const mark = Symbol.for(`tenure.${name}`);
    Object.defineProperty(marked.prototype, mark, { value: true });
    Object.defineProperty(marked, Symbol.hasInstance, {
      value(this: unknown, value: unknown): boolean {
        // A caller's subclass inherits this method.
        return this === marked ? mark in Object(value) : Function.prototype[Symbol.hasInstance].call(this, value);
      },
    });
  }
}
