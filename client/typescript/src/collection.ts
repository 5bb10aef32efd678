import type { Cluster } from "./cluster.js";
import type { Connection } from "./connection.js";
import { encodeQuery, timestampOf } from "./documents.js";
import { BulkWriteError, fromResponse, hasCode, OutcomeUnknownError } from "./errors.js";
import { Feed, type WatchOptions } from "./feed.js";
import { decodeId, encodeId, type WireId } from "./id.js";
import {
  createIndex,
  dropIndex,
  type IndexDescription,
  type IndexKeys,
  type IndexOptions,
  listIndexes,
} from "./indexes.js";
import { type LiveOptions, LiveQuery, type LiveSet } from "./live.js";
import type * as wire from "./messages_gen.js";
import { Code, Kind } from "./messages_gen.js";
import type { Operation } from "./operation.js";
import {
  type AggregateOptions,
  aggregateCursor,
  aggregateRequest,
  type Cursor,
  type Executor,
  findRequest,
  Queries,
  unlessMissing,
  Want,
} from "./queries.js";
import type {
  CallOptions,
  Document,
  Filter,
  IdOf,
  Input,
  ReadOptions,
  Stored,
  Timestamp,
  Update,
  WriteOptions,
  WriteResult,
} from "./types.js";
import { batches, itemOf, PendingWrite, send, type Write } from "./writes.js";

const GET_BATCH = 1000;

export interface GetOptions extends ReadOptions {
  /** Reads an old version. */
  version?: number;
}

export interface HistoryEntry<T> {
  version: number;
  /** The commit timestamp. */
  time: Timestamp;
  /** Null if this version is a delete. */
  document: Stored<T> | null;
}

/** A collection with documents of type T. The type is not checked at run time: a schema does that. */
export class Collection<T = Document> extends Queries<T> {
  /** @internal */
  constructor(
    name: string,
    executor: Executor,
    private readonly cluster: Cluster,
    private readonly liveSet: LiveSet,
  ) {
    super(name, executor);
  }

  /** Returns a document, or null if it does not exist. */
  async get(id: IdOf<T>, options: GetOptions = {}): Promise<Stored<T> | null> {
    const [document = null] = await this.read([encodeId(id)], options, this.cluster.operation(options));
    return document;
  }

  /** Returns a document or null for each ID. Unless `at` is set, they are not one snapshot. */
  async getMany(ids: readonly IdOf<T>[], options: ReadOptions = {}): Promise<(Stored<T> | null)[]> {
    const operation = this.cluster.operation(options);
    const documents: (Stored<T> | null)[] = [];
    for (let i = 0; i < ids.length; i += GET_BATCH) {
      documents.push(...(await this.read(ids.slice(i, i + GET_BATCH).map(encodeId), options, operation)));
    }
    return documents;
  }

  private async read(ids: WireId[], options: GetOptions, operation: Operation): Promise<(Stored<T> | null)[]> {
    const collection = this.name;
    const atTime = timestampOf(options.at);
    // A node waits for a time in the near future only if the request is not direct.
    const route = ids.length === 1 && !atTime ? { collection, id: ids[0] as WireId } : undefined;
    const isPostponed = (result?: wire.GetResult): boolean =>
      ids.length > 1 && result?.error?.code === Code.FrameTooLarge;
    const attempt = async (connection: Connection, epoch: bigint): Promise<wire.GetResult[]> => {
      const request = { collection, epoch, direct: epoch > 0n, ids, atVersion: options.version, atTime };
      const [{ results }] = await connection.call(Kind.Get, request, operation);
      for (const result of results) {
        if (result.error && result.error.code !== Code.NotFound && !isPostponed(result))
          throw fromResponse(result.error);
      }
      return results;
    };
    const results: wire.GetResult[] = await this.cluster.retry(operation, attempt, route).catch(unlessMissing);

    // Documents that did not fit into the response are read in smaller batches.
    const postponed = ids.filter((_, i) => isPostponed(results[i]));
    const rest: (Stored<T> | null)[] = [];
    for (const size = Math.ceil(postponed.length / 2); postponed.length > 0; ) {
      rest.push(...(await this.read(postponed.splice(0, size), options, operation)));
    }
    return ids.map((_, i) => {
      const result = results[i];
      if (isPostponed(result)) return rest.shift() ?? null;
      return !result || result.error ? null : this.executor.decoder.document<Stored<T>>(result.doc);
    });
  }

  /** Yields the retained versions of a document, newest first. */
  async *history(id: IdOf<T>, options: CallOptions = {}): AsyncIterable<HistoryEntry<T>> {
    const request = { collection: this.name, id: encodeId(id), before: 0n };
    for (let more = true; more; ) {
      const [reply] = await this.cluster.read(Kind.History, request, this.cluster.operation(options)).catch((error) => {
        return hasCode(error, Code.NotFound) ? [] : unlessMissing(error);
      });
      for (const entry of reply?.versions ?? []) {
        request.before = entry.version;
        const document = entry.deleted ? null : this.executor.decoder.document<Stored<T>>(entry);
        yield { version: Number(entry.version), time: entry.updatedAt, document };
      }
      more = reply?.more ?? false;
    }
  }

  /** Runs a pipeline (docs/aggregation.md). Its results can have 64 MiB. `$out` and `$merge` write exactly once. */
  aggregate<R = Document>(pipeline: readonly Document[], options: AggregateOptions = {}): Cursor<R> {
    const request = aggregateRequest(this.name, pipeline, options);
    return aggregateCursor(this.executor.decoder, () =>
      request.job
        ? this.cluster.write(Kind.Aggregate, request, options)
        : this.cluster.read(Kind.Aggregate, request, this.cluster.operation(options)).catch(unlessMissing),
    );
  }

  /** Creates a document, or fails with AlreadyExists. Without `_id` it gets a new ID. */
  insert(document: Input<T>, options?: WriteOptions): Promise<WriteResult<T>> {
    return this.write({ op: "insert", document }, options);
  }

  /** Creates or replaces a document. */
  put(id: IdOf<T>, document: Input<T>, options?: WriteOptions): Promise<WriteResult<T>> {
    return this.write({ op: "put", id, document }, options);
  }

  /** Applies update operators, or fails with NotFound. */
  update(id: IdOf<T>, update: Update<T>, options?: WriteOptions): Promise<WriteResult<T>> {
    return this.write({ op: "update", id, update }, options);
  }

  /** Applies update operators, to an empty document if there is none. */
  upsert(id: IdOf<T>, update: Update<T>, options?: WriteOptions): Promise<WriteResult<T>> {
    return this.write({ op: "upsert", id, update }, options);
  }

  /** Deletes a document, or fails with NotFound. */
  delete(id: IdOf<T>, options?: WriteOptions): Promise<WriteResult<T>> {
    return this.write({ op: "delete", id }, options);
  }

  /** Writes an old version as the newest, also of a deleted document. */
  restore(id: IdOf<T>, version: number, options?: WriteOptions): Promise<WriteResult<T>> {
    return this.write({ op: "restore", id, version }, options);
  }

  private async write(write: Write<T>, options: WriteOptions = {}): Promise<WriteResult<T>> {
    return this.writeOnce(new PendingWrite(itemOf(write, options)), options);
  }

  private async writeOnce(write: PendingWrite, options: CallOptions = {}): Promise<WriteResult<T>> {
    if (!write.result) await send(this.cluster, this.name, [write], this.cluster.operation(options));
    if (!write.result) throw this.errorOf(write);
    return this.resultOf(write.item.id, write.result);
  }

  /** Sends many writes, in no particular order and not atomically. If any fails, a BulkWriteError has all results. */
  async bulkWrite(writes: Iterable<Write<T>>, options: CallOptions = {}): Promise<WriteResult<T>[]> {
    const pending = Array.from(writes, (write) => new PendingWrite(itemOf(write)));
    const operation = this.cluster.operation(options);
    for (const batch of batches(pending)) await send(this.cluster, this.name, batch, operation);
    const results = pending.map((write) =>
      write.result ? this.resultOf(write.item.id, write.result) : this.errorOf(write),
    );
    if (pending.some((write) => !write.result)) throw new BulkWriteError(results);
    return results as WriteResult<T>[];
  }

  private resultOf(id: WireId, { version, time, createdAt, created, doc }: wire.WriteResult): WriteResult<T> {
    const result: WriteResult<T> = { id: decodeId(id) as IdOf<T>, version: Number(version), time, created };
    if (doc) result.document = this.executor.decoder.document({ id, version, createdAt, updatedAt: time, body: doc });
    return result;
  }

  private errorOf(write: PendingWrite): Error {
    if (write.isUnknown(write.error))
      return new OutcomeUnknownError(write.error, (options) => this.writeOnce(write, options));
    return write.error instanceof Error ? write.error : new Error(String(write.error));
  }

  /** Starts a feed of the collection's changes. Every write that is acknowledged after the promise resolves is in it. */
  watch(options: WatchOptions<T> = {}): Promise<Feed<T>> {
    return Feed.start(this.cluster, this.executor.decoder, this.name, options);
  }

  /** Returns a query that stays up to date while it has subscribers (docs/live-queries.md). */
  live<R = Stored<T>>(filter: Filter<T> = {}, options: LiveOptions<T, R> = {}): LiveQuery<R> {
    return new LiveQuery(this.liveSet, { ...findRequest(filter, options), collection: this.name }, options);
  }

  /** Returns a live `$group` of the matching documents, with `$sum`, `$count` and `$avg`. */
  liveGroups<R = Document>(
    filter: Filter<T>,
    group: Document,
    options: Omit<LiveOptions<T, R>, "sort" | "projection" | "limit"> = {},
  ): LiveQuery<R> {
    const request = {
      ...findRequest(filter, options),
      collection: this.name,
      want: Want.Groups,
      group: encodeQuery(group),
    };
    return new LiveQuery(this.liveSet, request, options);
  }

  /** Creates an index and returns its name. Unless `wait` is false, it waits for the build, which has no timeout. */
  createIndex(keys: IndexKeys<T>, options: IndexOptions<T> = {}): Promise<string> {
    return createIndex(this.cluster, this.name, keys, options);
  }

  dropIndex(name: string, options: CallOptions = {}): Promise<void> {
    return dropIndex(this.cluster, this.name, name, options);
  }

  indexes(options: CallOptions = {}): Promise<IndexDescription[]> {
    return listIndexes(this.cluster, this.name, options);
  }
}
