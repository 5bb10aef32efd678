import { errorOf, messageOf } from "./errors.js";
import { Code } from "./messages_gen.js";
import type { CallOptions } from "./types.js";

/** How often waiting operations are checked. Polling avoids a timer and an abort listener for each of them. */
export const TICK_MS = 50;

/** The lifetime of a call. It ends with its timeout, its signal or its parent, or when it is cancelled. */
export class Operation {
  /** Why the last attempt failed, for the timeout's message. */
  lastError: unknown;
  private readonly deadline: number;
  private readonly signal: AbortSignal | undefined;
  private cancellation: Error | undefined;

  constructor(
    { signal, timeoutMs = 0 }: CallOptions,
    private readonly parent?: Operation,
  ) {
    if (!(timeoutMs >= 0)) throw errorOf(Code.BadRequest, `timeoutMs is ${timeoutMs}, and must be 0 or more`);
    this.signal = signal;
    this.deadline = Math.min(timeoutMs ? performance.now() + timeoutMs : Infinity, parent?.deadline ?? Infinity);
  }

  /** Milliseconds until the deadline; Infinity without one. */
  get remaining(): number {
    return this.deadline === Infinity ? Infinity : this.deadline - performance.now();
  }

  get ended(): boolean {
    return this.aborted !== undefined || this.remaining <= 0;
  }

  private get aborted(): unknown {
    return this.signal?.aborted ? this.signal.reason : (this.cancellation ?? this.parent?.aborted);
  }

  cancel(reason: Error): void {
    this.cancellation = reason;
  }

  /** Why the operation has ended: the signal's reason, or an UnavailableError. */
  reason(): unknown {
    const detail = this.lastError ? `: ${messageOf(this.lastError)}` : "";
    return this.aborted ?? errorOf(Code.Timeout, `timed out${detail}`, this.lastError);
  }

  check(): void {
    if (this.ended) throw this.reason();
  }

  /** Waits for a promise, but not beyond the operation's end. */
  wait<T>(promise: Promise<T>): Promise<T> {
    let timer: ReturnType<typeof setInterval>;
    const end = new Promise<never>((_, reject) => {
      timer = setInterval(() => this.ended && reject(this.reason()), TICK_MS);
    });
    return Promise.race([promise, end]).finally(() => clearInterval(timer));
  }

  /** Waits for a random time that grows with the attempt, up to a quarter of a second. */
  async backoff(attempt: number, atLeastMs = 0): Promise<void> {
    const delay = Math.max(2 ** Math.min(attempt + 1, 8) * (0.5 + Math.random() / 2), Math.min(atLeastMs, 1000));
    await this.wait(new Promise((resolve) => setTimeout(resolve, delay)));
    this.check();
  }
}
