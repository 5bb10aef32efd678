// The retry table of docs/protocol.md.

import { randomBytes } from "./bytes.js";
import { errorOf, hasCode, IdbError } from "./errors.js";
import { Code, type RequestID } from "./messages_gen.js";

const MAX_NEW_IDS = 3;

/** Rejections that every attempt would get. */
const INVALID = [100, 102, 103, 104, 105, 106, 108, 109, 110, 111, 120, 400, 401, 403];
/** Rejections that the log decided under the request ID. */
const LOGGED = [200, 202, 203, 204, 220, 300, 301, 302, 303, 305, 306, 307, 308, 309, 310, 312, 316, 330, 331];
/** Rejections that a procedure recorded under the request ID. */
const OF_PLUGINS = [230, 231, 317, 318];
const DECISIVE = new Set([...INVALID, ...LOGGED, ...OF_PLUGINS, 407, 408, 409, 410]);

/** Most rejections of a write by filter or an append are not recorded, so an earlier attempt may still commit. */
export const DECISIVE_FOR_SESSION_WRITE = new Set([...INVALID, Code.VersionConflict]);

/** Reports whether another attempt may succeed. */
export function isTransient(error: unknown): error is IdbError {
  if (!(error instanceof IdbError)) return false;
  if (error.code < 500) return error.code === Code.TooManyRequests || error.code === Code.TooManyConns;
  return error.code !== Code.WrongCluster && error.code !== Code.OutcomeExpired;
}

/** The cluster's time, which request IDs contain. The local wall clock does not matter. */
export class Clock {
  /** The timestamp of the client's newest commit. */
  lastCommit = 0n;
  private offsetMs = -Infinity;

  observe(time: bigint): void {
    // The largest reading was delayed least.
    this.offsetMs = Math.max(this.offsetMs, Number(time >> 16n) - performance.now());
  }

  committed(time: bigint): void {
    if (time > this.lastCommit) this.lastCommit = time;
  }

  /** The estimate of the cluster's time, or before any observation the local time. */
  get now(): bigint {
    return BigInt(Math.floor(this.offsetMs === -Infinity ? Date.now() : this.offsetMs + performance.now())) << 16n;
  }

  /** Needs an earlier observation, which every Hello provides. */
  newRequestId(): RequestID {
    return { time: this.now, random: randomBytes(16) };
  }
}

/** What all attempts of one write share. */
export class WriteAttempts {
  /** An attempt may have been applied. */
  inDoubt = false;
  private id: RequestID | undefined;
  private newIds = 0;

  requestId(clock: Clock): RequestID {
    this.id ??= clock.newRequestId();
    return this.id;
  }

  /** Records the error of an attempt, and returns the error to act on. */
  failed(error: unknown, clock: Clock): unknown {
    if (hasCode(error, Code.OutcomeExpired)) {
      clock.observe(error.response?.now ?? 0n);
      if (this.inDoubt || this.newIds++ >= MAX_NEW_IDS) return error;
      this.id = undefined;
      return errorOf(Code.Unavailable, "the request ID was behind the cluster's clock", error);
    }
    if (!(error instanceof IdbError) || error.code >= Code.OutcomeUnknown) this.inDoubt = true;
    return error;
  }

  /** Reports whether the outcome is unknown if this error is the last. */
  isUnknown(error: unknown, decisive: ReadonlySet<number> = DECISIVE): boolean {
    return this.inDoubt && !(error instanceof IdbError && error.response && decisive.has(error.code));
  }
}
