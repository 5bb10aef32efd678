// Event streams (docs/event-streams.md).

import { type Cluster, POLL_MS } from "./cluster.js";
import type { Draft } from "./codec.js";
import { encode } from "./documents.js";
import { errorOf } from "./errors.js";
import { Code, Kind, type ReadEventsRequest } from "./messages_gen.js";
import type { Executor } from "./queries.js";
import type { CallOptions, Document, Timestamp } from "./types.js";

const CREATE_STREAMS = 29;

export interface NewEvent {
  type: string;
  data: object;
  metadata?: object;
}

export type RecordedEvent<E> = E & {
  stream: string;
  /** The event's sequence number in its stream, from 1 and without gaps. */
  version: number;
  /** The commit timestamp. */
  time: Timestamp;
  /** For `after`. Positions never expire, and compare as their events do. */
  position: string;
};

export interface AppendOptions extends CallOptions {
  /** Fails with VersionConflict unless the stream has exactly this many events. */
  expectedVersion?: number;
}

export interface ReadEventsOptions extends CallOptions {
  /** Continues after the event with this position. */
  after?: string;
  /** Waits for new events instead of ending. */
  follow?: boolean;
}

export type AnyEvent = { type: string; data: Document; metadata?: Document };

export class StreamWriter<E extends NewEvent> {
  /** @internal */
  constructor(
    readonly name: string,
    protected readonly executor: Executor,
  ) {}

  /** Appends events atomically. Returns the stream's new version and, outside a transaction, the commit timestamp. */
  async append(
    stream: string,
    events: readonly E[],
    options: AppendOptions = {},
  ): Promise<{ version: number; time: Timestamp }> {
    const append = {
      stream,
      expected: options.expectedVersion,
      anyVersion: options.expectedVersion === undefined,
      events: events.map(({ type, data, metadata }) => ({
        type,
        data: encode(data, Code.BadDocument),
        metadata: encode(metadata, Code.BadDocument),
      })),
    };
    return this.executor.write({ collection: this.name, append }, options, ({ version, time }) => ({
      version: Number(version),
      time,
    }));
  }
}

/** A collection of append-only streams with events of type E. */
export class Streams<E extends NewEvent = AnyEvent> extends StreamWriter<E> {
  /** @internal */
  constructor(
    name: string,
    executor: Executor,
    private readonly cluster: Cluster,
  ) {
    super(name, executor);
  }

  /** Creates the collection unless it exists. An append does not create it. */
  async create(options: CallOptions = {}): Promise<void> {
    await this.cluster.write(Kind.Alter, { name: this.name, action: CREATE_STREAMS }, options);
  }

  /** Yields the events of one stream, from the version `from`, or with `reverse` backwards from it. */
  read(
    stream: string,
    options: ReadEventsOptions & { from?: number; reverse?: boolean } = {},
  ): AsyncIterable<RecordedEvent<E>> {
    // On the wire, an empty name means all streams.
    if (!stream) throw errorOf(Code.BadRequest, "the stream has no name");
    return this.events({ stream, fromVersion: options.from, reverse: options.reverse }, options);
  }

  /** Yields the events of all streams in commit order. */
  readAll(options: ReadEventsOptions = {}): AsyncIterable<RecordedEvent<E>> {
    return this.events({}, options);
  }

  private async *events(scope: Draft<ReadEventsRequest>, options: ReadEventsOptions): AsyncIterable<RecordedEvent<E>> {
    const { cluster, executor } = this;
    const request = { ...scope, collection: this.name, after: options.after };
    const lifetime = cluster.operation({ signal: options.signal, timeoutMs: 0 });
    let [page] = await cluster.read(Kind.ReadEvents, request, cluster.operation(options));
    for (;;) {
      for (const { version, data, metadata, ...event } of page.events) {
        const content = {
          data: executor.decoder.value(data),
          ...(metadata && { metadata: executor.decoder.value(metadata) }),
        };
        yield { ...event, version: Number(version), ...content } as RecordedEvent<E>;
      }
      request.after = page.next;
      if (page.more) [page] = await cluster.read(Kind.ReadEvents, request, cluster.operation(options));
      else if (options.follow)
        page = await cluster.poll(Kind.ReadEvents, { ...request, waitMillis: POLL_MS }, lifetime);
      else return;
    }
  }
}
