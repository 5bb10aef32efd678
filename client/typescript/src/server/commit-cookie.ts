// The cookie with the commit token of a user's last write. Reads at a stale level pass it as `notBefore`.

import type { Timestamp } from "../index.js";

export const COMMIT_COOKIE = "idb-commit";

/** Seconds. It must exceed the staleness that the application's reads allow. */
export const COMMIT_COOKIE_MAX_AGE = 3600;

const MAX_CLOCK_OFFSET_MS = 60_000;

/** Returns the timestamp in a cookie. A damaged or future one is ignored: it would make every read of the user fail. */
export function parseCommitToken(value: string | undefined): Timestamp | undefined {
  if (value === undefined || !/^\d{1,20}$/.test(value)) return undefined;
  const time = BigInt(value);
  return Number(time >> 16n) <= Date.now() + MAX_CLOCK_OFFSET_MS ? time : undefined;
}
