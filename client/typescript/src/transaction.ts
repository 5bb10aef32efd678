// Transactions over session messages: the node keeps the read set and the writes (docs/protocol.md).

import { EMPTY } from "./bytes.js";
import type { Cluster } from "./cluster.js";
import type { Draft, KindOf } from "./codec.js";
import type { Connection, Pages } from "./connection.js";
import { type Decoder, timestampOf } from "./documents.js";
import { ConflictError, errorOf, fromResponse, hasCode, OutcomeUnknownError } from "./errors.js";
import { decodeId, encodeId } from "./id.js";
import type * as wire from "./messages_gen.js";
import { Code, Kind } from "./messages_gen.js";
import { Operation } from "./operation.js";
import {
  type AggregateOptions,
  aggregateCursor,
  aggregateRequest,
  type Cursor,
  type Executor,
  Queries,
} from "./queries.js";
import { isTransient } from "./retry.js";
import { type AnyEvent, type NewEvent, StreamWriter } from "./streams.js";
import type {
  CallOptions,
  Document,
  IdOf,
  Input,
  ReadOptions,
  Stored,
  Timestamp,
  Update,
  WriteConditions,
} from "./types.js";
import { itemOf, type Write } from "./writes.js";

/** The longest transaction that a node accepts. */
const MAX_TIMEOUT_MS = 300_000;

/** The timeout covers all attempts. `at` implies `readOnly`. */
export interface TransactionOptions extends ReadOptions {
  readOnly?: boolean;
}

export interface Transaction {
  collection<T = Document>(name: string): TransactionCollection<T>;
  streams<E extends NewEvent = AnyEvent>(name: string): StreamWriter<E>;
  /** The commit timestamp, once the transaction has committed a write; otherwise 0. */
  readonly commitTime: Timestamp;
}

export async function runTransaction<R>(
  cluster: Cluster,
  decoder: Decoder,
  body: (tx: Transaction) => R | Promise<R>,
  options: TransactionOptions,
): Promise<R> {
  if (cluster.config.transport === "fetch") {
    throw errorOf(Code.Unsupported, "transactions need a WebSocket (in Node.js, use an idb:// URL)");
  }
  const operation = cluster.operation(options);
  const request: Draft<wire.SessionBeginRequest> = { readOnly: options.readOnly, atTime: timestampOf(options.at) };
  for (let attempt = 0; ; attempt++) {
    const session = await cluster.retry(operation, async (connection) => {
      request.timeoutMillis = Math.ceil(Math.max(Math.min(operation.remaining, MAX_TIMEOUT_MS), 1));
      const [begun] = await connection.call(Kind.SessionBegin, request, operation);
      request.retry = begun;
      return new Session(cluster, decoder, connection, begun.transaction, operation);
    });
    try {
      const result = await body(session);
      return await session.commit(result);
    } catch (error) {
      await session.rollback();
      // Only this transaction's own failure counts, and also if the body has wrapped it in another error.
      if (!hasCode(session.failure, Code.TxnConflict, Code.TxnAborted)) throw error;
      operation.lastError = session.failure;
      await operation.backoff(attempt);
    }
  }
}

/** One attempt of a transaction. */
class Session implements Transaction, Executor {
  commitTime = 0n;
  /** The error that has ended the attempt without effect. */
  failure: unknown;
  private token = EMPTY;
  private committing = false;
  /** The node takes one request at a time. */
  private queue: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly cluster: Cluster,
    readonly decoder: Decoder,
    private readonly connection: Connection,
    private readonly transaction: wire.RequestID,
    private readonly operation: Operation,
  ) {}

  collection<T = Document>(name: string): TransactionCollection<T> {
    return new TransactionCollection(name, this);
  }

  streams<E extends NewEvent = AnyEvent>(name: string): StreamWriter<E> {
    return new StreamWriter(name, this);
  }

  query(query: Draft<wire.FindRequest>, options: CallOptions): Promise<wire.FindPage[]> {
    return this.call(Kind.SessionQuery, { query }, options);
  }

  async write<R>(
    request: Draft<wire.SessionWriteRequest>,
    options: CallOptions,
    convert: (reply: wire.SessionWriteReply) => R,
  ): Promise<R> {
    const [reply] = await this.call(Kind.SessionWrite, request, options);
    return convert(reply);
  }

  call<Q, R>(kind: KindOf<Q, R>, request: NoInfer<Draft<Q>>, options: CallOptions): Promise<Pages<R>> {
    if (this.committing) return Promise.reject(errorOf(Code.BadRequest, "the transaction has ended (await its calls)"));
    const operation = new Operation(options, this.operation);
    const isWrite = kind.number === Kind.SessionWrite.number;
    const result = this.queue.then(async () => {
      if (this.failure) throw this.failure;
      try {
        operation.check();
        const message = Object.assign({ transaction: this.transaction }, request);
        const pages = await this.connection.call(kind, message, operation);
        if (isWrite) this.token = (pages[0] as wire.SessionWriteReply).token;
        return pages;
      } catch (error) {
        const failure = this.asFailure(error, operation);
        if (isWrite || hasCode(failure, Code.TxnConflict, Code.TxnAborted)) this.failure = failure;
        throw failure;
      }
    });
    this.queue = result.catch(() => {});
    return result;
  }

  /** Before the commit nothing can have taken effect, so a lost request only aborts the attempt. */
  private asFailure(error: unknown, operation: Operation): unknown {
    if (!isTransient(error)) return error;
    return operation.ended
      ? operation.reason()
      : errorOf(Code.TxnAborted, `transaction aborted: ${error.message}`, error);
  }

  async commit<R>(result: R): Promise<R> {
    this.committing = true;
    await this.queue;
    if (this.failure) throw this.failure;
    this.operation.check();
    try {
      const request = { transaction: this.transaction, token: this.token };
      const [reply] = await this.connection.call(Kind.SessionCommit, request, this.operation);
      return this.committed(reply, result);
    } catch (error) {
      const neverSent = hasCode(error, Code.Unavailable) && !error.response;
      if (isTransient(error) && this.token.length > 0 && !neverSent) return this.resolve(result, this.operation, error);
      this.failure = hasCode(error, Code.OutcomeExpired)
        ? errorOf(Code.TxnAborted, error.message)
        : this.asFailure(error, this.operation);
      throw this.failure;
    }
  }

  /** Asks any node for the outcome of a commit in doubt. */
  private async resolve<R>(result: R, operation: Operation, cause?: unknown): Promise<R> {
    operation.lastError = cause;
    try {
      const request = { transaction: this.transaction, token: this.token };
      const [reply] = await this.cluster.read(Kind.SessionCommit, request, operation);
      return this.committed(reply, result);
    } catch (error) {
      if (!(error instanceof ConflictError)) {
        throw new OutcomeUnknownError(error, (options = {}) => this.resolve(result, this.cluster.operation(options)));
      }
      this.failure = error;
      throw error;
    }
  }

  private committed<R>({ time }: wire.CommitReply, result: R): R {
    this.commitTime = time;
    this.cluster.clock.committed(time);
    return result;
  }

  async rollback(): Promise<void> {
    this.committing = true;
    await this.queue;
    // The caller need not wait: the node also rolls back when the connection closes or the timeout passes.
    this.connection.notify(Kind.SessionRollback, { transaction: this.transaction });
  }
}

/** A collection in a transaction, whose reads see its writes. The commit checks the conditions of writes by ID. */
export class TransactionCollection<T> extends Queries<T> {
  private readonly call: Session["call"];

  /** @internal */
  constructor(name: string, session: Session) {
    super(name, session);
    this.call = session.call.bind(session);
  }

  /** `forUpdate` locks the document until the transaction ends, which avoids conflicts if it is contended. */
  async get(id: IdOf<T>, options: CallOptions & { forUpdate?: boolean } = {}): Promise<Stored<T> | null> {
    const request = { collection: this.name, id: encodeId(id), forUpdate: options.forUpdate };
    const [{ error, doc }] = await this.call(Kind.SessionGet, request, options);
    if (error && error.code !== Code.NotFound) throw fromResponse(error);
    return error ? null : this.executor.decoder.document(doc);
  }

  /** Runs a pipeline without `$out` and `$merge`. */
  aggregate<R = Document>(pipeline: readonly Document[], options: Omit<AggregateOptions, "at"> = {}): Cursor<R> {
    const query = aggregateRequest(this.name, pipeline, options);
    return aggregateCursor(this.executor.decoder, () => this.call(Kind.SessionAggregate, { query }, options));
  }

  /** Returns the document's ID. */
  insert(document: Input<T>, conditions?: WriteConditions): Promise<IdOf<T>> {
    return this.write({ op: "insert", document }, conditions);
  }

  async put(id: IdOf<T>, document: Input<T>, conditions?: WriteConditions): Promise<void> {
    await this.write({ op: "put", id, document }, conditions);
  }

  async update(id: IdOf<T>, update: Update<T>, conditions?: WriteConditions): Promise<void> {
    await this.write({ op: "update", id, update }, conditions);
  }

  async upsert(id: IdOf<T>, update: Update<T>, conditions?: WriteConditions): Promise<void> {
    await this.write({ op: "upsert", id, update }, conditions);
  }

  async delete(id: IdOf<T>, conditions?: WriteConditions): Promise<void> {
    await this.write({ op: "delete", id }, conditions);
  }

  private async write(write: Write<T>, conditions: WriteConditions = {}): Promise<IdOf<T>> {
    const item = itemOf(write, conditions);
    await this.call(Kind.SessionWrite, { collection: this.name, items: [item] }, {});
    return decodeId(item.id) as IdOf<T>;
  }
}
