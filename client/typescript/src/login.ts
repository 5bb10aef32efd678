// Opens a connection: the socket, the Hello and the login.

import { platform } from "#platform";
import { fromBase64, fromUtf8, randomBytes, toBase64, toUtf8 } from "./bytes.js";
import { Connection } from "./connection.js";
import { errorOf } from "./errors.js";
import { Code, Kind } from "./messages_gen.js";
import { Operation } from "./operation.js";
import { type Config, readFile, type Secret, type TlsOptions } from "./options.js";
import { openFetch, openWebSocket, type Socket } from "./socket.js";

/** RFC 7677 requires the minimum; the maximum bounds the work that a server can demand. */
const MIN_ITERATIONS = 4096;
const MAX_ITERATIONS = 10_000_000;

export async function openConnection(address: string, config: Config): Promise<Connection> {
  let tls: TlsOptions | undefined;
  if (config.tls) {
    tls = config.tls === true ? {} : { ...config.tls };
    for (const [name, path] of Object.entries(config.tlsFiles)) tls[name as keyof TlsOptions] ??= await readFile(path);
  }
  return new Connection(address, config, (receiver) => {
    if (config.transport === "websocket") return openWebSocket(address, receiver);
    if (config.transport === "fetch") return openFetch(address, () => reveal(config.token), receiver);
    return platform.tcp?.(address, tls, receiver) as Socket;
  });
}

export async function logIn(connection: Connection, config: Config, operation: Operation): Promise<void> {
  if (config.user) await scram(connection, config.user, await operation.wait(reveal(config.password)), operation);
  else if (config.token !== undefined && config.transport !== "fetch") await bearer(connection, config, operation);
}

async function reveal(secret: Secret = ""): Promise<string> {
  return typeof secret === "function" ? secret() : secret;
}

/** Logs in with a token, and again before it expires. If that fails, the next connection reports why. */
async function bearer(connection: Connection, config: Config, operation: Operation): Promise<void> {
  const payload = toUtf8(await operation.wait(reveal(config.token)));
  const [{ until }] = await connection.call(Kind.Login, { mechanism: "BEARER", payload }, operation);
  if (!until || connection.failure) return;
  const left = Math.min(Number(until) * 1000 - Date.now(), 2 ** 30);
  const renew = (): Promise<void> =>
    bearer(connection, config, new Operation({ timeoutMs: config.connectTimeoutMs })).catch((error) =>
      connection.close(error),
    );
  connection.renewal = setTimeout(renew, Math.max(left - Math.min(left / 5, 60_000), 1000));
  connection.renewal.unref?.();
}

/** SCRAM-SHA-256 (RFC 5802 and 7677), which also proves that the server knows the password. */
async function scram(connection: Connection, user: string, password: string, operation: Operation): Promise<void> {
  if (!crypto.subtle) throw errorOf(Code.Unsupported, "a password needs WebCrypto, which needs an https:// page");
  const exchange = async (message: string): Promise<string> => {
    const [reply] = await connection.call(
      Kind.Login,
      { mechanism: "SCRAM-SHA-256", payload: toUtf8(message) },
      operation,
    );
    return fromUtf8(reply.payload);
  };
  const nonce = toBase64(randomBytes(24));
  const first = `n=${saslPrep(user).replaceAll("=", "=3D").replaceAll(",", "=2C")},r=${nonce}`;
  const challenge = await exchange(`n,,${first}`);
  const [, fullNonce = "", salt = "", count] = /^r=([^,]+),s=([^,]+),i=(\d+)/.exec(challenge) ?? [];
  const iterations = Number(count);
  if (!fullNonce.startsWith(nonce) || !(iterations >= MIN_ITERATIONS && iterations <= MAX_ITERATIONS)) {
    throw errorOf(Code.NotLoggedIn, "the server's SCRAM challenge is invalid");
  }

  const key = await crypto.subtle.importKey("raw", toUtf8(saslPrep(password)), "PBKDF2", false, ["deriveBits"]);
  const derivation = { name: "PBKDF2", hash: "SHA-256", salt: fromBase64(salt), iterations };
  const salted = await crypto.subtle.deriveBits(derivation, key, 256);
  const final = `c=biws,r=${fullNonce}`;
  const transcript = `${first},${challenge},${final}`;
  const clientKey = await hmac(salted, "Client Key");
  const signature = await hmac(await crypto.subtle.digest("SHA-256", clientKey), transcript);
  const proof = clientKey.map((byte, i) => byte ^ (signature[i] ?? 0));

  const verifier = await exchange(`${final},p=${toBase64(proof)}`);
  if (verifier !== `v=${toBase64(await hmac(await hmac(salted, "Server Key"), transcript))}`) {
    throw errorOf(Code.NotLoggedIn, "the server does not know the password");
  }
}

async function hmac(secret: BufferSource, message: string): Promise<Uint8Array<ArrayBuffer>> {
  const key = await crypto.subtle.importKey("raw", secret, { name: "HMAC", hash: "SHA-256" }, false, ["sign"]);
  return new Uint8Array(await crypto.subtle.sign("HMAC", key, toUtf8(message)));
}

/** The mappings of RFC 4013. The server has rejected prohibited characters when the password was set. */
function saslPrep(text: string): string {
  return text
    .replace(/[\u00ad\u1806\u200b\u200c\u2060\ufeff]|\u200d|\u034f|[\u180b-\u180d]|[\ufe00-\ufe0f]/g, "")
    .replace(/\p{Zs}/gu, " ")
    .normalize("NFKC");
}
