import { Code, type ErrorMessage, type Violation } from "./messages_gen.js";
import type { CallOptions, Timestamp } from "./types.js";

/** The base of this package's errors. Unless `outcomeUnknown` is true, the failed write had no effect. */
export class IdbError extends Error {
  override name = "IdbError";
  /** See `Code` and docs/errors.md. */
  readonly code: number;
  /** @internal The server's response, which has hints for the retry. */
  response?: ErrorMessage;

  constructor(code: number, message: string, options?: ErrorOptions) {
    super(message, options);
    this.code = code;
  }

  get outcomeUnknown(): boolean {
    return this.code === Code.OutcomeUnknown;
  }
}

/** The request is invalid (codes 100–139) or exceeds a limit (400–499). */
export class InvalidRequestError extends IdbError {
  override name = "InvalidRequestError";
}

/** The login failed, or the user lacks a permission (140–149). */
export class AuthError extends IdbError {
  override name = "AuthError";
}

/** The document, collection, index or version does not exist (200–299). */
export class NotFoundError extends IdbError {
  override name = "NotFoundError";
}

/** The write conflicts with stored data or with the collection's rules (300–399). */
export class ConflictError extends IdbError {
  override name = "ConflictError";

  /** With VersionConflict and AlreadyExists: the current version. */
  get version(): number | undefined {
    return this.response?.version ? Number(this.response.version) : undefined;
  }

  /** With WriteRejected: the rules of the schema that the document fails. */
  get violations(): Pick<Violation, "path" | "rule" | "message">[] {
    return this.response?.validation?.violations ?? [];
  }
}

/** No node completed the request in time (500–599). */
export class UnavailableError extends IdbError {
  override name = "UnavailableError";
}

/** The write may have been applied, or may still be (600). */
export class OutcomeUnknownError extends IdbError {
  override name = "OutcomeUnknownError";
  /** Sends the write again under its request ID, so that it applies once, and returns the call's result. */
  readonly retry: (options?: CallOptions) => Promise<unknown>;

  constructor(cause: unknown, retry: (options?: CallOptions) => Promise<unknown>) {
    super(Code.OutcomeUnknown, `the outcome is unknown: ${messageOf(cause)} (call retry() on this error)`, { cause });
    this.retry = retry;
  }
}

/** Some writes of a bulk failed. The code is 600 if any outcome is unknown, and otherwise that of the first failure. */
export class BulkWriteError extends IdbError {
  override name = "BulkWriteError";
  /** The result or error of each write, in order. */
  readonly results: readonly ({ id: unknown; version: number; time: Timestamp } | Error)[];

  constructor(results: BulkWriteError["results"]) {
    const errors = results.filter((result) => result instanceof Error);
    const cause = errors.find((error) => error instanceof OutcomeUnknownError) ?? errors[0];
    const message = `${errors.length} of ${results.length} writes did not succeed: ${messageOf(cause)}`;
    super(cause instanceof IdbError ? cause.code : Code.Timeout, message, { cause });
    this.results = results;
  }
}

/** Creates the error of a code's class. Code 600 stays a plain IdbError until the retry loop gives up. */
export function errorOf(code: number, message: string, cause?: unknown): IdbError {
  const classes = [IdbError, InvalidRequestError, NotFoundError, ConflictError, InvalidRequestError, UnavailableError];
  const Class = code >= 140 && code < 150 ? AuthError : (classes[Math.floor(code / 100)] ?? IdbError);
  return new Class(code, message, cause === undefined ? undefined : { cause });
}

export function fromResponse(response: ErrorMessage): IdbError {
  // The server's advice names the options of the command line and of Go.
  const message = response.message
    .replace(/\(CLI: IDB_USER .*\)$/, "(call client.login(), or set the option token, or user and password)")
    .replace("raise TxTimeout", "raise timeoutMs");
  // Not enumerable, so that it stays out of logs.
  return Object.defineProperty(errorOf(response.code, message), "response", {
    value: response,
    enumerable: false,
  });
}

export function hasCode(error: unknown, ...codes: number[]): error is IdbError {
  return error instanceof IdbError && codes.includes(error.code);
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
