// The options of a client, and the URL that can carry them.

import { platform } from "#platform";
import { errorOf, messageOf } from "./errors.js";
import { Code } from "./messages_gen.js";

/** Certificates and keys, as PEM text. */
export interface TlsOptions {
  /** The certificate authority; by default, those of the system. */
  ca?: string;
  cert?: string;
  key?: string;
}

/** A secret, or a function that is called for each login. */
export type Secret = string | (() => string | Promise<string>);

/** A user with a password, or a token. */
export interface Credentials {
  user?: string;
  password?: Secret;
  /** An OIDC token or API key. A function is called again before its token expires. */
  token?: Secret;
}

/** These options take precedence over those in the URL. */
export interface ClientOptions extends Credentials {
  /** The time for all attempts of a call; 30 seconds by default. 0: no limit. */
  timeoutMs?: number;
  /** The time to connect to a node and log in; 5 seconds by default. */
  connectTimeoutMs?: number;
  /** A node that owes a response and is silent for this long is pinged, and disconnected after twice as long. */
  silenceMs?: number;
  /** Rejects nodes of other clusters. */
  cluster?: string;
  /** The client's name in server logs. */
  name?: string;
  /** The nodes of this region get the queries, while one of them is connected. For idb:// URLs. */
  region?: string;
  /** For idb:// URLs. */
  tls?: boolean | TlsOptions;
  /** For http:// URLs. The default is "websocket" if the runtime has one. "fetch" has no transactions or live queries. */
  transport?: "websocket" | "fetch";
  /** Reads every 64-bit integer as a bigint. By default, only those beyond ±2^53 are. */
  useBigInt64?: boolean;
  /** Also reads a whole float as a `Double`, so that writing a document back keeps the type of every number. */
  exactNumbers?: boolean;
}

export interface Config extends Omit<ClientOptions, "transport"> {
  /** host:port for TCP, and otherwise the URL of the endpoint. */
  seeds: string[];
  transport: "tcp" | "websocket" | "fetch";
  timeoutMs: number;
  connectTimeoutMs: number;
  silenceMs: number;
  /** Paths, which are read for each connection so that certificates can rotate. */
  tlsFiles: TlsOptions;
}

function invalid(problem: string): Error {
  return errorOf(Code.BadRequest, `${problem} (expected a URL such as idb://host:7400,host:7400/?timeout=10s)`);
}

export function configure(urls: string | readonly string[], options: ClientOptions): Config {
  const config: Config = {
    seeds: [],
    transport: "tcp",
    timeoutMs: 30_000,
    connectTimeoutMs: 5000,
    silenceMs: 0,
    tlsFiles: {},
  };
  for (const url of [urls].flat()) parseUrl(String(url ?? ""), config);
  const overHttp = config.seeds.filter((seed) => seed.startsWith("http") && seed.includes("/")).length;
  if (config.seeds.length === 0) throw invalid("the URL has no host");
  if (overHttp > 0 && overHttp < config.seeds.length) throw invalid("idb:// and http:// URLs cannot be mixed");
  if (overHttp) config.transport = typeof WebSocket === "undefined" ? "fetch" : "websocket";
  Object.assign(config, Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined)));
  // A WebSocket delivers whole messages, so a large response looks like silence.
  config.silenceMs ||= overHttp ? 3000 : 1000;
  if (Object.keys(config.tlsFiles).length > 0) config.tls ||= options.tls ?? true;

  if (overHttp && config.tls) throw invalid("TLS options need an idb:// URL; https:// uses the runtime's certificates");
  if (overHttp && config.region)
    throw invalid("the option region needs an idb:// URL; over HTTP, list that region's nodes");
  if (!overHttp && options.transport) throw invalid("the option transport needs an http:// or https:// URL");
  if (!overHttp && !platform.tcp) throw invalid("this runtime has no TCP, so it needs an http:// or https:// URL");
  if (config.exactNumbers && config.useBigInt64 === false) throw invalid("exactNumbers implies useBigInt64");
  checkCredentials(config, config.transport);
  // Logging a client must not print its secrets.
  for (const name of ["password", "token", "tls"]) {
    Object.defineProperty(config, name, { enumerable: false, writable: true });
  }
  return config;
}

export function checkCredentials({ user, password, token }: Credentials, transport: Config["transport"]): void {
  if (!user !== (password === undefined)) throw invalid("a user needs a password, and a password a user");
  if (user && token !== undefined) throw invalid("log in with either a password or a token");
  if (user && transport === "fetch") throw invalid("a password needs TCP or a WebSocket; use a token");
}

/** Adds a URL to the configuration. Errors do not quote it, because it may contain a secret. */
function parseUrl(url: string, config: Config): void {
  const [, scheme = "idb", user, hosts = "", path = "", query = ""] =
    /^(?:(\w+):\/\/)?(?:([^@/?]*)@)?([^/?]*)([^?]*)(?:\?(.*))?$/s.exec(url.trim()) ?? [];
  if (!/^(idb|https?|wss?)$/.test(scheme)) throw invalid(`the scheme ${scheme} is not idb, http or https`);
  if (scheme === "idb" && path.length > 1) throw invalid("an idb:// URL has no path");
  if (user) parseUser(user, config);
  for (const host of hosts.split(",").filter((host) => host.trim())) {
    const [, name, port] = /^\s*(\[[\da-f:.]+\]|[\w.-]+)(?::(\d+))?\s*$/i.exec(host) ?? [];
    if (!name || Number(port) < 1 || Number(port) > 65535) throw invalid("a host or port is invalid");
    if (scheme === "idb") config.seeds.push(`${name}:${port ?? 7400}`);
    else config.seeds.push(`${scheme.replace("ws", "http")}://${host.trim()}${path.replace(/\/$/, "")}/v1/native`);
  }
  const options = new URLSearchParams(query);
  if (user?.includes(":") && options.has("password_file")) throw invalid("give either a password or password_file");
  if (options.has("token") && options.has("token_file")) throw invalid("give either token or token_file");
  for (const [name, value] of options) {
    if (name.includes("@")) throw invalid("the user and password must be percent-encoded");
    if (name === "timeout") config.timeoutMs = parseDuration(name, value);
    else if (name === "connect_timeout") config.connectTimeoutMs = parseDuration(name, value);
    else if (name === "silence") config.silenceMs = parseDuration(name, value);
    else if (name === "cluster" || name === "name" || name === "region" || name === "token") config[name] = value;
    else if (name === "password_file") config.password = () => readFile(value);
    else if (name === "token_file") config.token = () => readFile(value);
    else if (name === "tls" && /^(t|true|1|f|false|0)$/i.test(value)) config.tls = /^[t1]/i.test(value);
    else if (/^tls_(ca|cert|key)$/.test(name)) config.tlsFiles[name.slice(4) as keyof TlsOptions] = value;
    else if (name !== "connections") throw invalid(`the option ${name} is unknown or has an invalid value`);
    else if (value !== "1") throw invalid("this client has one connection per node, so connections must be 1");
  }
}

function parseUser(text: string, config: Config): void {
  const decode = (part: string): string =>
    new URLSearchParams(`part=${part.replace(/[+&]/g, encodeURIComponent)}`).get("part") ?? "";
  const [user = "", ...password] = text.split(":");
  config.user = decode(user);
  if (config.user.includes(":")) throw invalid("a user name cannot have a colon");
  if (password.length > 0) config.password = decode(password.join(":"));
}

const UNIT_MS: Record<string, number> = { ns: 1e-6, us: 1e-3, µs: 1e-3, ms: 1, s: 1000, m: 60_000, h: 3_600_000 };

/** Parses Go's form of a duration, such as 1m30s. */
function parseDuration(name: string, text: string): number {
  const parts = [...text.matchAll(/(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h)/gy)];
  if (text !== "0" && (!text || parts.map(([part]) => part).join("") !== text)) {
    throw invalid(`the option ${name} is not a duration such as 500ms or 10s`);
  }
  return parts.reduce((sum, [, count, unit = ""]) => sum + Number(count) * (UNIT_MS[unit] ?? 0), 0);
}

/** Reads a text file without its byte order mark and final line break. */
export async function readFile(path: string): Promise<string> {
  if (!platform.readFile) throw invalid("this runtime has no files, so pass the secret as an option");
  try {
    return (await platform.readFile(path)).replace(/^\uFEFF|[\r\n]+$/g, "");
  } catch (error) {
    throw errorOf(Code.BadRequest, `cannot read ${path}: ${messageOf(error)}`, error);
  }
}
