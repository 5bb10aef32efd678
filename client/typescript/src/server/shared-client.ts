import * as sdk from "../index.js";

const CLIENTS = Symbol.for("impossibledb.clients");
const scope = globalThis as { [CLIENTS]?: Map<string, sdk.Client> };

/**
 * Returns this process's client for a URL. Hot reloads and separately bundled routes all get the same one, with the
 * options of the first call. It connects at its first use, so a build or a cold start does not wait for the database.
 */
export function sharedClient(url: string, options?: sdk.ClientOptions): sdk.Client {
  shareClasses();
  scope[CLIENTS] ??= new Map();
  const client = scope[CLIENTS].get(url);
  if (client && client.state !== "closed") return client;
  const created = new sdk.Client(url, options);
  scope[CLIENTS].set(url, created);
  return created;
}

/**
 * A bundler evaluates this package once per reload and per layer, and the shared client belongs to the first copy.
 * This makes `instanceof` accept the errors and values of every copy. Otherwise a ConflictError would not be
 * recognized, and neither would an ObjectId in a document.
 */
function shareClasses(): void {
  for (const [name, type] of Object.entries(sdk)) {
    if (typeof type !== "function" || !/^[A-Z]/.test(name) || Object.hasOwn(type, Symbol.hasInstance)) continue;
    const brand = Symbol.for(`impossibledb.${name}`);
    Object.defineProperty(type.prototype, brand, { value: true });
    Object.defineProperty(type, Symbol.hasInstance, {
      value(this: unknown, value: unknown): boolean {
        // An application's subclass inherits this method, and keeps the usual meaning.
        if (this !== type) return Function.prototype[Symbol.hasInstance].call(this, value);
        return typeof value === "object" && value !== null && brand in value;
      },
    });
  }
}
