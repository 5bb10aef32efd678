// The server side of a Next.js application (App Router). docs/frameworks.md is the guide.

import { revalidateTag } from "next/cache.js";
import { cookies } from "next/headers.js";
import { connection } from "next/server.js";
import type { Timestamp } from "../index.js";
import type { Committed } from "../react/query.js";
import { COMMIT_COOKIE, COMMIT_COOKIE_MAX_AGE, parseCommitToken } from "../server/commit-cookie.js";
import { serveRevalidation } from "./revalidation.js";

export { preload } from "../react/query.js";
export { sharedClient } from "../server/shared-client.js";
export { collectionTag, documentTags, type RevalidationOptions, revalidateOnChange } from "./revalidation.js";

/** Stores a write's commit token in a cookie, and returns the write. Call it in a Server Action or Route Handler. */
export async function rememberCommit<R extends Committed>(write: R): Promise<R> {
  const jar = await cookies();
  jar.set(COMMIT_COOKIE, String(write.time), { httpOnly: true, sameSite: "lax", maxAge: COMMIT_COOKIE_MAX_AGE });
  return write;
}

/** The commit timestamp of this user's last write, for a read's `notBefore`. */
export async function lastCommit(): Promise<Timestamp | undefined> {
  await connection(); // A prefetch can have cookies too, but must not read the clock.
  return parseCommitToken((await cookies()).get(COMMIT_COOKIE)?.value);
}

/** Returns the POST Route Handler that `revalidateOnChange` calls. Next.js can expire tags only within a request. */
export function revalidationHandler(options: { secret?: string } = {}): (request: Request) => Promise<Response> {
  return (request) => serveRevalidation(request, options.secret, (tag) => revalidateTag(tag, { expire: 0 }));
}
