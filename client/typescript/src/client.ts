import { type ClientState, Cluster } from "./cluster.js";
import { Collection } from "./collection.js";
import { Decoder, encode } from "./documents.js";
import { FieldEncryption } from "./encryption/fields.js";
import type { FieldEncryptionOptions } from "./encryption/vault.js";
import { errorOf, hasCode } from "./errors.js";
import { Feed, type WatchOptions } from "./feed.js";
import { LiveSet } from "./live.js";
import { Code, Kind } from "./messages_gen.js";
import { type ClientOptions, type Credentials, checkCredentials, configure } from "./options.js";
import type { Executor } from "./queries.js";
import { type AnyEvent, type NewEvent, Streams } from "./streams.js";
import { runTransaction, type Transaction, type TransactionOptions } from "./transaction.js";
import type { CallOptions, Document, Timestamp } from "./types.js";

const FOREVER = 2n ** 64n - 1n;

export interface CollectionOptions extends CallOptions {
  /** Documents whose IDs are equal up to this string share a partition. */
  separator?: string;
  /** How long old versions are retained, or Infinity. The default is the cluster's. */
  retentionSeconds?: number;
  /** The minimum number of old versions to retain. */
  retentionVersions?: number;
  /** Unique constraints, each on 1 to 4 paths. */
  unique?: readonly (readonly string[])[];
}

/** Creates a client and waits until a node answers, so that a wrong address or password shows at once. */
export async function connect(url: string | readonly string[], options?: ClientOptions): Promise<Client> {
  const client = new Client(url, options);
  try {
    return await client.connect();
  } catch (error) {
    await client.close();
    throw error;
  }
}

/** A client of one cluster, to be shared by the whole process. It connects at its first use. */
export class Client {
  private readonly cluster: Cluster;
  private readonly executor: Executor;
  /** @internal */
  readonly liveSet: LiveSet;
  private readonly clone: () => Client;

  /** Takes `idb://host:port,host:port` for TCP, or `http(s)://host:port,host:port` for the HTTP port. */
  constructor(url: string | readonly string[], options: ClientOptions = {}) {
    this.cluster = new Cluster(configure(url, options));
    this.executor = executorOf(
      this.cluster,
      new Decoder(options.useBigInt64 || options.exactNumbers, options.exactNumbers),
    );
    this.liveSet = new LiveSet(this.cluster, this.executor.decoder);
    this.clone = () => new Client(url, options);
  }

  async connect(): Promise<this> {
    await this.cluster.connect(this.cluster.operation({ timeoutMs: this.cluster.config.connectTimeoutMs }));
    return this;
  }

  /**
   * Changes the user at once. Pending calls and feeds fail, and live queries start again as the new user.
   * If the credentials are rejected, the client is logged out.
   */
  async login(credentials: Credentials): Promise<void> {
    this.logout();
    if (!credentials.user && !credentials.token) throw errorOf(Code.NotLoggedIn, "a login needs a token or a user");
    checkCredentials(credentials, this.cluster.config.transport);
    this.cluster.setCredentials(credentials);
    const { session } = this.cluster;
    try {
      await this.connect();
    } catch (error) {
      if (hasCode(error, Code.NotLoggedIn) && !session.ended) this.logout();
      throw error;
    }
  }

  /** Discards the password or token, and the results of live queries. A client certificate still applies. */
  logout(): void {
    if (this.cluster.hasCredentials) this.liveSet.discardResults();
    this.cluster.setCredentials({});
    this.liveSet.restart();
  }

  /** Runs a function with a client of another user, such as that of an HTTP request, and then closes that client. */
  async asUser<R>(credentials: Credentials, body: (db: Client) => R | Promise<R>): Promise<R> {
    const client = this.clone();
    try {
      await client.login(credentials);
      return await body(client);
    } finally {
      await client.close();
    }
  }

  /** Fails the pending calls, and ends feeds and live queries with an error. */
  async close(): Promise<void> {
    this.cluster.close();
  }

  get state(): ClientState {
    return this.cluster.state;
  }

  /** Returns a function that removes the listener. */
  readonly onStateChange = (listener: () => void): (() => void) => {
    this.cluster.stateListeners.add(listener);
    return () => this.cluster.stateListeners.delete(listener);
  };

  /** The timestamp of this client's newest write or transaction, for `notBefore`; 0 before the first. */
  get lastCommitTime(): Timestamp {
    return this.cluster.clock.lastCommit;
  }

  /** Sends no request. The first write creates the collection. */
  collection<T = Document>(name: string): Collection<T> {
    return new Collection(name, this.executor, this.cluster, this.liveSet);
  }

  streams<E extends NewEvent = AnyEvent>(name: string): Streams<E> {
    return new Streams(name, this.executor, this.cluster);
  }

  /** Returns an encrypter of fields (docs/field-encryption.md). Share it, because it caches keys. */
  fieldEncryption(options: FieldEncryptionOptions): FieldEncryption {
    return new FieldEncryption(
      this.collection(options.vault ?? "keyvault"),
      this.cluster,
      this.executor.decoder,
      options,
    );
  }

  /**
   * Runs the function in a serializable transaction and returns its result. If the function throws, nothing is written.
   * It runs again after a conflict or the loss of a node, so it must have no other side effects.
   */
  transaction<R>(body: (tx: Transaction) => R | Promise<R>, options: TransactionOptions = {}): Promise<R> {
    return runTransaction(this.cluster, this.executor.decoder, body, options);
  }

  /** Runs the stored procedure `PLUGIN.PROCEDURE` as one transaction on the server. A retry is applied once. */
  async call<R = unknown>(name: string, input: unknown = null, options: CallOptions = {}): Promise<R> {
    return this.cluster.write(Kind.Call, { name, input: encode(input, Code.BadDocument) }, options, ([reply]) => {
      this.cluster.clock.committed(reply.time);
      return (this.executor.decoder.value<R>(reply.result) ?? null) as R;
    });
  }

  /** Starts a feed of all collections. */
  watch(options: WatchOptions<Document> = {}): Promise<Feed<Document>> {
    return Feed.start(this.cluster, this.executor.decoder, "", options);
  }

  /** Returns the names of all collections and views. */
  async listCollections(options: CallOptions = {}): Promise<string[]> {
    const [reply] = await this.cluster.read(Kind.Describe, {}, this.cluster.operation(options));
    return reply.descriptors.map(({ collection }) => collection.name);
  }

  /** Succeeds if the collection exists with the same options, and fails with CollectionExists if they differ. */
  async createCollection<T = Document>(name: string, options: CollectionOptions = {}): Promise<Collection<T>> {
    const settings = {
      separator: options.separator,
      retentionSeconds: options.retentionSeconds === Infinity ? FOREVER : options.retentionSeconds,
      retentionVersions: options.retentionVersions,
      unique: options.unique?.map((fields) => ({ fields })),
    };
    await this.cluster.write(Kind.CreateCollection, { name, options: settings }, options);
    this.cluster.collections.delete(name);
    return this.collection(name);
  }

  async dropCollection(name: string, options: CallOptions = {}): Promise<void> {
    await this.cluster.write(Kind.DropCollection, { name }, options);
    this.cluster.collections.delete(name);
  }
}

function executorOf(cluster: Cluster, decoder: Decoder): Executor {
  return {
    decoder,
    // With `seen`, a snapshot read includes this client's own writes.
    query: (request, options) =>
      cluster.read(Kind.Find, { ...request, seen: cluster.clock.lastCommit }, cluster.operation(options)),
    write: (request, options, convert) =>
      cluster.write(Kind.SessionWrite, request, options, ([reply]) => {
        cluster.clock.committed(reply.time);
        return convert(reply);
      }),
  };
}
