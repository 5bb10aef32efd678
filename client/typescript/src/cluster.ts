import type { Draft, KindOf } from "./codec.js";
import type { Connection, Pages } from "./connection.js";
import { AuthError, errorOf, hasCode, IdbError, messageOf, OutcomeUnknownError } from "./errors.js";
import type { WireId } from "./id.js";
import { logIn, openConnection } from "./login.js";
import { Code, type CollectionInfo, type HelloReply, Kind, type Topology } from "./messages_gen.js";
import { Operation } from "./operation.js";
import type { Config, Credentials } from "./options.js";
import { partitionOf } from "./partition.js";
import { Clock, DECISIVE_FOR_SESSION_WRITE, isTransient, WriteAttempts } from "./retry.js";
import type { CallOptions } from "./types.js";

export type ClientState = "idle" | "connecting" | "connected" | "reconnecting" | "closed";

/** How long the server holds a request of a feed or live query that has nothing to report. */
export const POLL_MS = 20_000;
export const POLL_TIMEOUT_MS = POLL_MS + 30_000;

const REDIAL_MS = 250;
const MIN_REFRESH_MS = 1000;
const MAX_TOPOLOGY_AGE_MS = 60_000;
const MAX_SERVER_FAULTS = 3;

interface Peer {
  address: string;
  /** Empty until a seed has answered. */
  nodeId: string;
  connection?: Connection;
  dialing?: Promise<void>;
  /** Why the node is not connected. */
  failure?: IdbError;
  redialAt: number;
}

interface Group {
  replicas: string[];
  leader: string;
  probeAt: number;
}

/** A document, whose leader should get the request. */
export interface Route {
  collection: string;
  id: WireId;
}

/** Sends one attempt. With `epoch` 0 the node may forward it; otherwise the node is believed to be the leader. */
export type Attempt<T> = (connection: Connection, epoch: bigint) => Promise<T>;

/**
 * The nodes of a cluster, and the retry loop.
 *
 * A request never waits for one particular node: unless its leader is connected, any connected node forwards it.
 */
export class Cluster {
  readonly clock = new Clock();
  readonly collections = new Map<string, CollectionInfo>();
  readonly stateListeners = new Set<() => void>();
  state: ClientState = "idle";
  /** Called when a new connection has logged in. */
  onLogin: (() => void) | undefined;
  readonly lifetime = new Operation({});
  /** The parent of all calls. It ends when the user changes, so that no call is retried as another user. */
  session = new Operation({}, this.lifetime);

  private peers: Peer[];
  private clusterId: string;
  private devPort = 0;
  private epoch = 0n;
  private owners: number[] = [];
  private groups = new Map<number, Group>();
  /** The nodes of the client's region. */
  private near = new Set<string>();
  private refreshedAt = -Infinity;
  private turn = 0;
  private wasConnected = false;

  constructor(readonly config: Config) {
    this.peers = config.seeds.map((address) => ({ address, nodeId: "", redialAt: 0 }));
    this.clusterId = config.cluster ?? "";
  }

  close(): void {
    const reason = errorOf(Code.Unavailable, "the client is closed");
    this.setState("closed");
    this.lifetime.cancel(reason);
    for (const peer of this.peers) peer.connection?.close(reason);
  }

  get hasCredentials(): boolean {
    return Boolean(this.config.user || this.config.token);
  }

  /** Ends all calls and connections. Later ones use the credentials. */
  setCredentials({ user, password, token }: Credentials): void {
    const reason = errorOf(Code.NotLoggedIn, "the client's user changed during the call");
    this.session.cancel(reason);
    this.session = new Operation({}, this.lifetime);
    Object.assign(this.config, { user, password, token });
    for (const peer of this.peers) peer.connection?.close(reason);
    this.peers = this.peers.map(({ address, nodeId }) => ({ address, nodeId, redialAt: 0 }));
    this.setState("idle");
  }

  operation({ signal, timeoutMs = this.config.timeoutMs }: CallOptions, parent = this.session): Operation {
    return new Operation({ signal, timeoutMs }, parent);
  }

  /** Sends a request that is safe to repeat. */
  read<Q, R>(kind: KindOf<Q, R>, request: NoInfer<Draft<Q>>, operation: Operation): Promise<Pages<R>> {
    return this.retry(operation, (connection) => connection.call(kind, request, operation));
  }

  /** Sends a long poll, and outlasts any outage until `lifetime` ends. */
  async poll<Q, R>(kind: KindOf<Q, R>, request: NoInfer<Draft<Q>>, lifetime: Operation): Promise<R> {
    const [reply] = await this.retry(lifetime, (connection) =>
      connection.call(kind, request, new Operation({ timeoutMs: POLL_TIMEOUT_MS }, lifetime)),
    );
    return reply;
  }

  /** Sends a request that takes effect once under its request ID. `convert` also applies to the result of a retry. */
  write<Q, R, T = Pages<R>>(
    kind: KindOf<Q, R>,
    request: NoInfer<Draft<Q>>,
    options: CallOptions,
    convert = (pages: Pages<R>): T => pages as T,
  ): Promise<T> {
    const attempts = new WriteAttempts();
    const decisive = kind.number === Kind.SessionWrite.number ? DECISIVE_FOR_SESSION_WRITE : undefined;
    const run = async (options: CallOptions = {}): Promise<T> => {
      const operation = this.operation(options);
      const attempt: Attempt<Pages<R>> = (connection) => {
        const message = Object.assign({ requestId: attempts.requestId(this.clock) }, request);
        return connection.call(kind, message, operation).catch((error) => {
          throw attempts.failed(error, this.clock);
        });
      };
      return this.retry(operation, attempt).then(convert, (error) => {
        // The catalog also records that a drop has found no collection.
        const recorded = kind.number === Kind.DropCollection.number && hasCode(error, Code.CollectionNotFound);
        throw attempts.isUnknown(error, decisive) && !recorded ? new OutcomeUnknownError(error, run) : error;
      });
    };
    return run(options);
  }

  /** Repeats an attempt until it succeeds, its error is not transient, or the operation ends. */
  async retry<T>(operation: Operation, attempt: Attempt<T>, route?: Route): Promise<T> {
    let faults = 0;
    for (let n = 0; ; n++) {
      operation.check();
      // Every third attempt is forwarded, in case this client's view of the cluster is wrong.
      const group = route && n % 3 < 2 ? this.groupOf(route) : undefined;
      const leader = group && this.leaderOf(group);
      const near = leader ?? (n % 3 < 2 ? this.nearConnection() : undefined);
      const connection = near ?? this.anyConnection() ?? (await this.connect(operation));
      if (performance.now() - this.refreshedAt > MAX_TOPOLOGY_AGE_MS) this.refresh(connection);
      try {
        return await attempt(connection, leader ? this.epoch : 0n);
      } catch (error) {
        const response = error instanceof IdbError ? error.response : undefined;
        if (!isTransient(error) || (error.code >= Code.Internal && ++faults >= MAX_SERVER_FAULTS)) throw error;
        operation.lastError = error;
        if (hasCode(error, Code.NotLeader, Code.StaleEpoch)) this.refresh(connection);
        if (group && leader && response?.code === Code.NotLeader) group.leader = response.leader;
        if (n > 0 || !response?.leader) await operation.backoff(n, response?.retryAfterMillis);
      }
    }
  }

  private groupOf({ collection, id }: Route): Group | undefined {
    if (this.owners.length === 0) return undefined;
    const info = this.collections.get(collection);
    if (!info) this.refresh(this.anyConnection());
    return info && this.groups.get(this.owners[partitionOf(info, id, this.owners.length)] ?? 0);
  }

  private leaderOf(group: Group): Connection | undefined {
    const peer = this.peerOf(group.leader);
    if (peer?.connection) return peer.connection;
    if (peer) this.dial(peer);
    if ((peer && !peer.failure) || performance.now() < group.probeAt) return undefined;
    // The leader is unknown or unreachable. Now and then, try a replica: it leads, or it names the leader.
    group.probeAt = performance.now() + REDIAL_MS;
    if (!peer) this.refresh(this.anyConnection());
    const replica = this.peerOf(group.replicas[this.turn++ % group.replicas.length] ?? "");
    if (replica) this.dial(replica);
    if (replica?.connection) group.leader = replica.nodeId;
    return replica?.connection;
  }

  /** A node can have two peers: the address of a seed, and the one that it advertises. */
  private peerOf(nodeId: string): Peer | undefined {
    const connected = this.peers.find((peer) => peer.connection && peer.nodeId === nodeId);
    return connected ?? this.peers.find((peer) => peer.nodeId && peer.nodeId === nodeId);
  }

  private anyConnection(): Connection | undefined {
    const connected = this.peers.filter((peer) => peer.connection);
    return connected[this.turn++ % connected.length]?.connection;
  }

  private nearConnection(): Connection | undefined {
    if (this.near.size === 0) return undefined;
    const connections = [...this.near].flatMap((nodeId) => {
      const peer = this.peerOf(nodeId);
      if (peer) this.dial(peer);
      return peer?.connection ?? [];
    });
    return connections.length > 0 ? connections[this.turn++ % connections.length] : undefined;
  }

  /** Returns a connection, and dials all nodes if there is none. */
  async connect(operation: Operation): Promise<Connection> {
    for (let n = 0; ; n++) {
      operation.check();
      const connection = this.nearConnection() ?? this.anyConnection();
      if (connection) return connection;
      this.setState(this.wasConnected ? "reconnecting" : "connecting");
      const dials = this.peers.flatMap((peer) => this.dial(peer) ?? []);
      // The backoff is part of the race, so that a node that hangs does not delay the next dial of the others.
      await Promise.race([...dials, operation.backoff(n + 4)]);
      const failures = this.peers.flatMap((peer) => peer.failure ?? []);
      if (failures.length > 0) operation.lastError = new Error(failures.map(messageOf).join("; "));
      // A rejected login is final. Other errors are if no node is left that may still answer.
      const hopeless = failures.length === this.peers.length && !failures.some(isTransient);
      const final = hopeless ? failures[0] : failures.find((failure) => failure instanceof AuthError);
      if (final && !this.anyConnection()) throw final;
    }
  }

  private dial(peer: Peer): Promise<void> | undefined {
    if (!peer.connection && !peer.dialing && performance.now() >= peer.redialAt) {
      // A final error is reported until the next dial, which may have another password or token.
      if (!isTransient(peer.failure)) peer.failure = undefined;
      peer.dialing = this.handshake(peer).finally(() => {
        peer.dialing = undefined;
      });
    }
    return peer.dialing;
  }

  private async handshake(peer: Peer): Promise<void> {
    const operation = this.operation({ timeoutMs: this.config.connectTimeoutMs });
    let connection: Connection | undefined;
    try {
      connection = await openConnection(peer.address, this.config);
      const hello = await connection.hello(this.clusterId, this.devPort, operation);
      this.clock.observe(hello.now);
      await logIn(connection, this.config, operation);
      this.identify(hello);
      peer.nodeId = hello.nodeId;
      if (this.epoch === 0n) await this.refresh(connection);
      operation.check();
      if (connection.failure) throw connection.failure;
    } catch (error) {
      const cause = connection?.failure ?? error;
      connection?.close(cause);
      // A failed handshake says nothing about any write, so the error must not look like a response to one.
      const code = cause instanceof IdbError && cause.code < Code.OutcomeUnknown ? cause.code : Code.Unavailable;
      peer.failure = errorOf(code, `${peer.address}: ${messageOf(cause).replace(`${peer.address}: `, "")}`, cause);
      peer.redialAt = performance.now() + REDIAL_MS;
      return;
    }
    peer.connection = connection;
    peer.failure = undefined;
    connection.onClose = (wasBusy) => {
      peer.connection = undefined;
      peer.failure = errorOf(Code.Unavailable, `${peer.address}: ${messageOf(connection.failure)}`);
      if (!this.anyConnection()) this.setState(wasBusy ? "reconnecting" : "idle");
    };
    this.wasConnected = true;
    this.setState("connected");
    if (this.hasCredentials) this.onLogin?.();
  }

  /** Adopts the first cluster that responds, or the one that has replaced it after a restart of `idb dev`. */
  private identify({ clusterId, devPort }: HelloReply): void {
    const replaces = devPort !== 0 && devPort === this.devPort && clusterId !== this.clusterId;
    if (this.clusterId && !replaces) return;
    this.clusterId = clusterId;
    this.devPort = devPort;
    this.epoch = 0n;
    this.refreshedAt = -Infinity;
    this.collections.clear();
  }

  /** Fetches the topology, at most once a second. Over HTTP the other nodes may be unreachable, so it is not used. */
  private async refresh(connection: Connection | undefined): Promise<void> {
    if (!connection || performance.now() - this.refreshedAt < MIN_REFRESH_MS) return;
    this.refreshedAt = performance.now();
    if (this.config.transport !== "tcp") return;
    try {
      const operation = this.operation({ timeoutMs: this.config.connectTimeoutMs / 2 });
      const [topology] = await connection.call(Kind.Topology, {}, operation);
      if (topology.epoch >= this.epoch) this.adopt(topology);
    } catch {
      // Requests are forwarded meanwhile, and report what is wrong. The next one tries again after a second.
      this.refreshedAt -= MAX_TOPOLOGY_AGE_MS - MIN_REFRESH_MS;
    }
  }

  private adopt({ epoch, owners, groups, nodes, collections }: Topology): void {
    this.epoch = epoch;
    this.owners = owners;
    this.groups = new Map(
      groups.map(({ id, replicas, leader }) => {
        const known = this.groups.get(id)?.leader ?? "";
        return [id, { replicas, leader: replicas.includes(known) ? known : leader, probeAt: 0 }];
      }),
    );
    this.near = new Set(nodes.filter(({ region }) => region && region === this.config.region).map(({ id }) => id));
    this.collections.clear();
    for (const info of collections) if (!info.dropping) this.collections.set(info.name, info);

    const members = new Map(nodes.map((node) => [node.clientAddr, node.id]));
    this.peers = this.peers.filter(
      (peer) =>
        peer.connection || peer.dialing || members.has(peer.address) || this.config.seeds.includes(peer.address),
    );
    for (const [address, nodeId] of members) {
      const peer = this.peers.find((peer) => peer.address === address);
      if (peer) peer.nodeId ||= nodeId;
      else if (address) this.peers.push({ address, nodeId, redialAt: 0 });
    }
  }

  private setState(state: ClientState): void {
    if (this.state === state || this.state === "closed") return;
    this.state = state;
    notify(this.stateListeners);
  }
}

/** Calls an application's listeners in tasks of their own, so that an exception does not disturb the client. */
export function notify(listeners: Iterable<() => void>): void {
  for (const listener of listeners) queueMicrotask(listener);
}
