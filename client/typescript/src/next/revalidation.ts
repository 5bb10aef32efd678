// Cache tags, and their way from the change feed to a Route Handler. This module does not import Next.js.

import { type Client, toExtendedJson } from "../index.js";

/** Next.js ignores longer tags. Tags that collide after the cut only expire too often. */
const MAX_TAG_LENGTH = 256;
/** With more changed documents than this in one request, all documents of the collection expire. */
const MAX_TAGS = 100;
const MAX_RETRY_DELAY_MS = 5000;
const REQUEST_TIMEOUT_MS = 30_000;

function tag(kind: string, ...parts: unknown[]): string {
  const encoded = parts.map((part) => encodeURIComponent(JSON.stringify(toExtendedJson(part))));
  return ["idb", kind, ...encoded].join(":").slice(0, MAX_TAG_LENGTH);
}

/** The tag for cached data that depends on any document of a collection. */
export function collectionTag(collection: string): string {
  return tag("collection", collection);
}

/** The tags for cached data that depends on one document. The second expires when single changes are not known. */
export function documentTags(collection: string, id: unknown): [string, string] {
  return [tag("document", collection, id), tag("documents", collection)];
}

export interface RevalidationOptions {
  collections: readonly string[];
  /** The address of the route that exports `revalidationHandler`. */
  url: string | URL;
  /** The handler's secret. Not needed if both run in the same process. */
  secret?: string;
  signal?: AbortSignal;
  /** Called before each retry. By default, failures are logged once they persist. */
  onError?: (error: unknown) => void;
}

/**
 * Follows the change feeds of collections and expires their tags, until `signal` aborts. It needs a long-lived
 * process. At its start and after any failure it expires all their tags, so it needs no stored position.
 */
export async function revalidateOnChange(db: Client, options: RevalidationOptions): Promise<void> {
  await Promise.all(options.collections.map((collection) => followWithRetries(db, collection, options)));
}

async function followWithRetries(db: Client, collection: string, options: RevalidationOptions): Promise<void> {
  let delay = 100;
  while (!options.signal?.aborted && db.state !== "closed") {
    try {
      await follow(db, collection, options, () => {
        delay = 100;
      });
    } catch (error) {
      if (options.signal?.aborted) return;
      if (options.onError) options.onError(error);
      else if (delay === MAX_RETRY_DELAY_MS) console.error(`Cannot expire the cache tags of ${collection}:`, error);
    }
    await new Promise((resolve) => setTimeout(resolve, delay));
    delay = Math.min(2 * delay, MAX_RETRY_DELAY_MS);
  }
}

async function follow(db: Client, collection: string, options: RevalidationOptions, onSent: () => void): Promise<void> {
  const failure = new AbortController();
  const signal = AbortSignal.any(options.signal ? [failure.signal, options.signal] : [failure.signal]);
  const everyDocument = tag("documents", collection);
  const changed = new Set<string>();
  let sending: Promise<void> | undefined;

  // One request is in flight at a time. The changes that arrive meanwhile share the next one.
  async function send(): Promise<void> {
    try {
      while (changed.size > 0) {
        const tags = [collectionTag(collection), ...changed];
        changed.clear();
        await post(options, tags);
        onSent();
      }
    } catch (error) {
      failure.abort(error);
    }
    sending = undefined;
  }
  function expire(documentTag: string): void {
    changed.add(changed.size < MAX_TAGS ? documentTag : everyDocument);
    sending ??= send();
  }

  try {
    const feed = await db.collection(collection).watch({ signal });
    expire(everyDocument);
    for await (const { id } of feed) expire(id === undefined ? everyDocument : tag("document", collection, id));
  } finally {
    await sending;
  }
  failure.signal.throwIfAborted();
}

async function post({ url, secret }: RevalidationOptions, tags: string[]): Promise<void> {
  const response = await fetch(url, {
    method: "POST",
    headers: { authorization: `Bearer ${secret || processSecret()}`, "content-type": "application/json" },
    body: JSON.stringify(tags),
    signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
  });
  await response.body?.cancel();
  if (response.status !== 204) throw new Error(`${url} responded with status ${response.status}, not 204`);
}

/** Serves a request of `revalidateOnChange`. */
export async function serveRevalidation(
  request: Request,
  secret: string | undefined,
  expire: (tag: string) => void,
): Promise<Response> {
  // Comparing hashes reveals nothing about the secret through timing.
  const expected = await sha256(`Bearer ${secret || processSecret()}`);
  if ((await sha256(request.headers.get("authorization") ?? "")) !== expected) {
    return new Response("wrong secret", { status: 401 });
  }
  const tags: unknown = await request.json().catch(() => undefined);
  if (!Array.isArray(tags) || !tags.every((one) => typeof one === "string")) {
    return new Response("the body must be a JSON array of tags", { status: 400 });
  }
  for (const one of tags) expire(one);
  return new Response(null, { status: 204 });
}

async function sha256(text: string): Promise<string> {
  return new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(text))).join();
}

const SECRET = Symbol.for("impossibledb.revalidationSecret");

/** A random secret that all bundles of this process share. */
function processSecret(): string {
  const scope = globalThis as { [SECRET]?: string };
  scope[SECRET] ??= crypto.randomUUID();
  return scope[SECRET];
}
