import { platform } from "#platform";
import { type Draft, type KindOf, readMessage, writeMessage } from "./codec.js";
import { errorOf, fromResponse, IdbError, messageOf } from "./errors.js";
import { Code, type ErrorMessage, type HelloReply, Kind } from "./messages_gen.js";
import { Reader, Writer } from "./msgpack.js";
import { Operation, TICK_MS } from "./operation.js";
import type { Config } from "./options.js";
import { Flag, FrameParser, HEADER_SIZE, type Receiver, type Socket } from "./socket.js";

const PROTOCOL = 2;
/** The request ID of the pings that a node sends while it applies backpressure, or receives slowly. */
const SIGN_ID = 131071;
const BATCH_BYTES = 512 << 10;
/** A ping waits behind earlier requests, which are assumed to travel at 1 MB/s or more. */
const BYTES_PER_MS = 1000;

interface Call {
  kind: KindOf<unknown, unknown>;
  request: unknown;
  operation: Operation;
  pages: unknown[];
  /** The caller has given up. The request stays in flight until its last frame arrives. */
  abandoned: boolean;
  resolve(pages: never[]): void;
  reject(error: IdbError): void;
}

export type Pages<T> = [T, ...T[]];

/**
 * One multiplexed connection. It does not retry.
 *
 * A call without a response fails with code 600 if it may have reached the node, and with 502 if it has not.
 */
export class Connection implements Receiver {
  nodeId = "";
  /** Why the connection was closed. */
  failure: IdbError | undefined;
  onClose: ((wasBusy: boolean) => void) | undefined;
  /** The timer that renews the login. */
  renewal: ReturnType<typeof setTimeout> | undefined;

  private readonly socket: Socket;
  private readonly parser = new FrameParser();
  private readonly outbox = new Writer();
  private readonly calls = new Map<number, Call>();
  /** Calls beyond the node's limit, in order. */
  private readonly queue = new Set<Call>();
  private limits = { maxInFlight: 1, maxFrame: 16 << 10 };
  private lastId = SIGN_ID;
  private lastSentId = 0;
  private ticker: ReturnType<typeof setInterval> | undefined;
  /** Counted in ticks, so that a blocked event loop or a suspended process does not look like a silent node. */
  private silentMs = 0;
  /** When the requests sent so far should have reached the node. */
  private sentBy = 0;
  private pinged = false;

  constructor(
    readonly address: string,
    private readonly config: Config,
    open: (receiver: Receiver) => Socket,
  ) {
    this.socket = open(this);
  }

  async hello(clusterId: string, devPort: number, operation: Operation): Promise<HelloReply> {
    const client = this.config.name ?? "idb-typescript";
    // Version 1 is offered so that an older node gets this client's error message.
    const hello = { magic: "idb", minVersion: 1, maxVersion: PROTOCOL, client, clusterId, devPort, signs: true };
    const [reply] = await this.call(Kind.Hello, hello, operation);
    if (reply.version !== PROTOCOL) {
      throw errorOf(
        Code.BadVersion,
        `${reply.server} speaks protocol ${reply.version} (upgrade the cluster and finalize)`,
      );
    }
    this.nodeId = reply.nodeId;
    this.limits = reply;
    return reply;
  }

  /** Sends a request and collects the frames of its response. */
  call<Q, R>(kind: KindOf<Q, R>, request: NoInfer<Draft<Q>>, operation: Operation): Promise<Pages<R>> {
    return new Promise((resolve, reject) => {
      if (this.failure) throw this.unanswered(false, this.failure.message);
      const call: Call = { kind, request, operation, pages: [], abandoned: false, resolve: resolve as never, reject };
      if (this.calls.size < this.limits.maxInFlight) this.start(call);
      else this.queue.add(call);
      this.ticker ??= setInterval(() => this.tick(), TICK_MS);
    });
  }

  /** Sends a request whose outcome does not matter. */
  notify<Q>(kind: KindOf<Q, unknown>, request: NoInfer<Draft<Q>>): Promise<unknown> {
    return this.call(kind, request, new Operation({ timeoutMs: this.config.connectTimeoutMs })).catch(() => {});
  }

  private start(call: Call): void {
    const remaining = call.operation.remaining;
    try {
      this.append(call.kind, this.lastId + 1, remaining < 2 ** 32 ? Math.max(remaining, 1) : 0, call.request);
      this.calls.set(++this.lastId, call);
    } catch (error) {
      call.reject(error instanceof IdbError ? error : errorOf(Code.BadRequest, `invalid option: ${messageOf(error)}`));
    }
  }

  private append(kind: KindOf<unknown, unknown>, id: number, timeoutMs: number, request?: unknown): void {
    if (this.outbox.length > BATCH_BYTES) this.flush();
    const start = this.outbox.reserve(HEADER_SIZE);
    try {
      writeMessage(this.outbox, kind.request, request);
      const size = this.outbox.length - start;
      if (size > this.limits.maxFrame) {
        throw errorOf(Code.FrameTooLarge, `the request has ${size} bytes, and the limit is ${this.limits.maxFrame}`);
      }
      for (const [i, word] of [size - 4, kind.number << 24, timeoutMs, id / 2 ** 32, id].entries()) {
        this.outbox.setUint32(start + 4 * i, word);
      }
    } catch (error) {
      this.outbox.length = start;
      throw error;
    }
    if (start === 0) platform.defer(() => this.flush());
  }

  private flush(): void {
    if (this.failure || this.outbox.length === 0) return;
    this.lastSentId = this.lastId;
    this.sentBy = Math.max(this.sentBy, performance.now() + this.outbox.length / BYTES_PER_MS);
    this.socket.send(this.outbox.take());
  }

  receive(bytes: Uint8Array): void {
    this.silentMs = 0;
    this.pinged = false;
    try {
      for (const frame of this.parser.push(bytes)) this.dispatch(frame);
    } catch (error) {
      this.close(error);
    }
    for (const call of this.queue) {
      if (this.calls.size >= this.limits.maxInFlight) break;
      this.queue.delete(call);
      this.start(call);
    }
  }

  private dispatch(frame: Uint8Array): void {
    const header = new Reader(frame);
    header.offset = 5;
    const flags = header.uint(1);
    header.offset = HEADER_SIZE - 6;
    const id = header.uint(6);
    const body = frame.subarray(HEADER_SIZE);
    const error = flags & Flag.Error ? fromResponse(readMessage<ErrorMessage>("Error", body)) : undefined;
    if (id === 0 && error) {
      // The node rejects the connection. If it is shutting down, it has answered every request that it started.
      if (error.code === Code.ShuttingDown) this.lastSentId = 0;
      throw error;
    }
    const call = this.calls.get(id);
    if (!call) return;
    if (error?.code === Code.NotLoggedIn && this.renewal) {
      // The token has expired, perhaps while the process was suspended. A new connection gets a new one.
      call.reject(this.unanswered(false, error.message));
      throw error;
    }
    if (!error && !call.abandoned) call.pages.push(readMessage(call.kind.reply, body));
    if (flags & Flag.More) return;
    this.calls.delete(id);
    if (error) call.reject(error);
    else call.resolve(call.pages as never[]);
  }

  private tick(): void {
    for (const call of this.queue) {
      if (call.operation.ended && this.queue.delete(call)) call.reject(this.unanswered(false, "too many requests"));
    }
    this.flush();
    let waiting = this.queue.size > 0;
    for (const [id, call] of this.calls) {
      if (call.abandoned) continue;
      waiting = true;
      if (!call.operation.ended) continue;
      call.abandoned = true;
      call.reject(this.unanswered(true, "no response"));
      if (this.config.transport !== "fetch") this.append(Kind.Cancel, id, 0);
    }
    if (waiting) {
      this.watchSilence();
    } else {
      clearInterval(this.ticker);
      this.ticker = undefined;
    }
  }

  private watchSilence(): void {
    // The operation's timeout bounds the handshake.
    if (!this.nodeId) return;
    this.silentMs += TICK_MS;
    const overdue = this.silentMs - this.config.silenceMs;
    if (overdue > this.config.silenceMs && this.sentBy < performance.now() + TICK_MS) {
      this.close("the node is silent");
    } else if (overdue >= 0 && !this.pinged) {
      this.pinged = true;
      this.append(Kind.Ping, ++this.lastId, 0);
    }
  }

  private unanswered(sent: boolean, reason: string): IdbError {
    return errorOf(sent ? Code.OutcomeUnknown : Code.Unavailable, `${this.address}: ${reason}`);
  }

  close(cause: unknown): void {
    if (this.failure) return;
    this.failure = cause instanceof IdbError ? cause : errorOf(Code.Unavailable, messageOf(cause), cause);
    clearInterval(this.ticker);
    clearTimeout(this.renewal);
    this.socket.close();
    this.onClose?.(this.calls.size > 0);
    for (const [id, call] of this.calls) call.reject(this.unanswered(id <= this.lastSentId, this.failure.message));
    for (const call of this.queue) call.reject(this.unanswered(false, this.failure.message));
    this.calls.clear();
    this.queue.clear();
  }
}
