// Loaders, actions, sessions and revalidation for React Router (formerly Remix). docs/frameworks.md is the guide.

import { useEffect, useRef } from "react";
import { data, useRevalidator } from "react-router";
import type { Client, Timestamp } from "../index.js";
import { useQuery } from "../react/hooks.js";
import { type Committed, type Preloaded, preload, type Query } from "../react/query.js";
import { COMMIT_COOKIE, COMMIT_COOKIE_MAX_AGE, parseCommitToken } from "../server/commit-cookie.js";

export { sharedClient } from "../server/shared-client.js";
export { createDatabaseSessionStorage, type SessionStorageOptions } from "./sessions.js";

/** The commit timestamp of this user's last write, for a read's `notBefore`. */
export function lastCommit(request: Request): Timestamp | undefined {
  const cookies = request.headers.get("cookie")?.split(/;\s*/) ?? [];
  const prefix = `${COMMIT_COOKIE}=`;
  return parseCommitToken(cookies.find((cookie) => cookie.startsWith(prefix))?.slice(prefix.length));
}

/** Preloads a query in a loader. The read ends when the request is aborted. */
export function loadQuery<T>(db: Client, request: Request, query: Query<T>): Promise<Preloaded<T>> {
  return preload(db, query, { signal: request.signal });
}

/** The Set-Cookie header that stores a write's commit token, for a redirect or a response of your own. */
export function commitCookie(write: Committed): string {
  return `${COMMIT_COOKIE}=${BigInt(write.time)}; Path=/; Max-Age=${COMMIT_COOKIE_MAX_AGE}; HttpOnly; SameSite=Lax`;
}

/** An action's response to a write: its commit token, as data and in a cookie. */
export function committed(write: Committed): ReturnType<typeof data<{ time: string }>> {
  return data({ time: String(write.time) }, { headers: { "Set-Cookie": commitCookie(write) } });
}

/**
 * Runs the page's loaders again whenever the result of a query changes, and returns the error that ended the query.
 * Changes during a revalidation cause one more, so a busy query cannot keep interrupting the loaders.
 */
export function useRevalidateOnChange<T>(source: Query<T> | Preloaded<T>): Error | undefined {
  const { data: documents, error } = useQuery(source);
  const { revalidate, state } = useRevalidator();
  const loaded = useRef(documents);
  useEffect(() => {
    if (state !== "idle" || documents === undefined || documents === loaded.current) return;
    loaded.current = documents;
    void revalidate();
  }, [documents, state, revalidate]);
  return error;
}
