import { errorOf } from "../errors.js";
import * as sdk from "../index.js";

interface Shared {
  /** The URL and the credentials. */
  identity: unknown[];
  client: sdk.Client;
}

const CLIENTS = Symbol.for("impossibledb.sharedClients");
const scope = globalThis as { [CLIENTS]?: Shared[] };
/** Shared clients stay open, so one for each user of an application would exhaust the nodes' connections. */
const MAX_CLIENTS_PER_URL = 100;

/**
 * Returns this process's client for a URL and credentials. Hot reloads and separately bundled routes all get the same
 * one, with the other options of the first call. A function as a token or password equals only itself. The client
 * connects at its first use, so a build or a cold start does not wait for the database.
 */
export function sharedClient(url: string, options: sdk.ClientOptions = {}): sdk.Client {
  shareClasses();
  const identity = [url, options.user, options.password, options.token, JSON.stringify(options.tls)];
  const open = (scope[CLIENTS] ?? []).filter(({ client }) => client.state !== "closed");
  const found = open.find((shared) => shared.identity.every((part, i) => part === identity[i]));
  if (found) return found.client;
  if (open.filter((shared) => shared.identity[0] === url).length >= MAX_CLIENTS_PER_URL) {
    const advice = "for a request's own token, use asUser, or create a Client and close it";
    throw errorOf(sdk.Code.BadRequest, `sharedClient has ${MAX_CLIENTS_PER_URL} clients for this URL (${advice})`);
  }
  const client = new sdk.Client(url, options);
  // login() calls this too. It would change the user of all other requests.
  client.logout = () => {
    throw errorOf(sdk.Code.BadRequest, "a shared client cannot change its user (use asUser)");
  };
  scope[CLIENTS] = [...open, { identity, client }];
  return client;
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
