// The transports of the native protocol. TCP is in platform-node.ts, so that browser bundles have no Node imports.

import { concat, EMPTY, viewOf } from "./bytes.js";
import { errorOf } from "./errors.js";
import { Code } from "./messages_gen.js";
import type { TlsOptions } from "./options.js";

/** A byte stream to a node. It accepts data at once, also while it is still connecting. */
export interface Socket {
  send(bytes: Uint8Array<ArrayBuffer>): void;
  close(): void;
}

export interface Receiver {
  receive(bytes: Uint8Array): void;
  close(cause: unknown): void;
}

/** What differs between runtimes. package.json selects the implementation. */
export interface Platform {
  /** Runs a callback after the current turn of the event loop. */
  defer(callback: () => void): void;
  tcp?(address: string, tls: TlsOptions | undefined, receiver: Receiver): Socket;
  readFile?(path: string): Promise<string>;
}

export const HEADER_SIZE = 20;
export const Flag = { Response: 1, More: 2, Error: 4 } as const;
const MAX_FRAME = 20 << 20;
const PROBE_TIMEOUT_MS = 3000;
const HTTP_CODES: Record<number, number> = { 401: Code.NotLoggedIn, 403: Code.NotAllowed };

/** Splits a byte stream into frames, including their headers. */
export class FrameParser {
  private chunks: Uint8Array[] = [];
  private size = 0;
  private needed = HEADER_SIZE;

  /** Returns the frames that the chunk completes. */
  push(chunk: Uint8Array): Uint8Array[] {
    this.chunks.push(chunk);
    this.size += chunk.length;
    if (this.size < this.needed) return [];
    const bytes = this.chunks.length === 1 ? chunk : concat(this.chunks);
    const view = viewOf(bytes);
    const frames = [];
    let offset = 0;
    for (;;) {
      const left = bytes.length - offset;
      this.needed = left < HEADER_SIZE ? HEADER_SIZE : 4 + view.getUint32(offset);
      if (this.needed < HEADER_SIZE || this.needed > MAX_FRAME) {
        throw new Error("the response is not idb's protocol (check the port, and whether it needs TLS)");
      }
      if (left < this.needed) break;
      frames.push(bytes.subarray(offset, offset + this.needed));
      offset += this.needed;
    }
    this.size = bytes.length - offset;
    this.chunks = this.size > 0 ? [bytes.subarray(offset)] : [];
    return frames;
  }
}

/** Asks whether the node denies this page's origin, which a browser reports like an unreachable node. */
async function originDenial(url: string): Promise<Error | undefined> {
  if (!globalThis.location) return undefined;
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) });
    const { code, detail } = await response.json();
    return code === Code.NotAllowed ? errorOf(code, `${location.origin}: ${detail}`) : undefined;
  } catch {
    return undefined;
  }
}

export function openWebSocket(url: string, receiver: Receiver): Socket {
  const socket = new WebSocket(url.replace("http", "ws"));
  const early: Uint8Array<ArrayBuffer>[] = [];
  socket.binaryType = "arraybuffer";
  socket.onopen = () => {
    socket.onerror = () => receiver.close("the WebSocket failed");
    socket.send(concat(early));
  };
  socket.onmessage = (event) => receiver.receive(new Uint8Array(event.data));
  socket.onerror = async () => {
    socket.onclose = null;
    receiver.close(
      (await originDenial(url)) ?? "the WebSocket failed (check the address, and the node's CORS origins)",
    );
  };
  socket.onclose = () => receiver.close("the WebSocket was closed");
  return {
    send: (bytes) => (socket.readyState === socket.CONNECTING ? early.push(bytes) : socket.send(bytes)),
    close: () => socket.close(),
  };
}

/** Sends each batch of frames in a POST of its own, after a copy of the connection's Hello. */
export function openFetch(url: string, token: () => Promise<string | undefined>, receiver: Receiver): Socket {
  const controller = new AbortController();
  let hello = EMPTY;

  async function post(batch: Uint8Array): Promise<void> {
    const body = concat([hello, batch]);
    const first = hello.length === 0;
    if (first) hello = batch;
    const bearer = await token();
    const headers = {
      "Content-Type": "application/vnd.idb.frames",
      ...(bearer && { Authorization: `Bearer ${bearer}` }),
    };
    const response = await fetch(url, { method: "POST", headers, body, signal: controller.signal }).catch(
      async (error) => {
        throw (first && (await originDenial(url))) || error;
      },
    );
    if (!response.ok || !response.body) {
      const problem = `HTTP ${response.status}: ${(await response.text()).slice(0, 300)}`;
      throw errorOf(HTTP_CODES[response.status] ?? Code.Unavailable, problem);
    }
    // A rejected token follows the Hello's reply, and must arrive together with it.
    if (first) return receiver.receive(new Uint8Array(await response.arrayBuffer()));
    const parser = new FrameParser();
    const reader = response.body.getReader();
    let answered = 0;
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      // The connection ignores the repeated reply to its Hello.
      for (const frame of parser.push(chunk.value)) {
        if (!(viewOf(frame).getUint8(5) & Flag.More)) answered++;
        receiver.receive(frame);
      }
    }
    if (answered < new FrameParser().push(body).length) throw new Error("the response ended early");
  }

  return {
    send: (batch) => post(batch).catch((error) => receiver.close(error)),
    close: () => controller.abort(),
  };
}
