import { readFile } from "node:fs/promises";
import net from "node:net";
import tls from "node:tls";
import { errorOf } from "./errors.js";
import { Code } from "./messages_gen.js";
import type { TlsOptions } from "./options.js";
import type { Platform, Receiver, Socket } from "./socket.js";

export const platform: Platform = {
  defer: (callback) => setImmediate(callback),
  readFile: (path) => readFile(path, "utf8"),
  tcp,
};

function tcp(address: string, options: TlsOptions | undefined, receiver: Receiver): Socket {
  const colon = address.lastIndexOf(":");
  const host = address.slice(0, colon).replace(/^\[|\]$/g, "");
  const port = Number(address.slice(colon + 1));
  const socket = options ? connectTls(host, port, options) : net.connect(port, host);
  socket.setNoDelay(true);
  // The timer of a connection with pending calls keeps the process alive; an idle socket does not.
  socket.unref();
  socket.on("data", (data: Buffer) => receiver.receive(new Uint8Array(data.buffer, data.byteOffset, data.length)));
  socket.on("close", () => receiver.close("the node closed the connection"));
  socket.on("error", (error) => {
    const untrusted = socket instanceof tls.TLSSocket && socket.authorizationError;
    receiver.close(untrusted ? errorOf(Code.NotTrusted, `${error.message} (check tls_ca)`, error) : error);
  });
  return { send: (bytes) => socket.write(bytes), close: () => socket.destroy() };
}

function connectTls(host: string, port: number, { ca, cert, key }: TlsOptions): net.Socket {
  return tls.connect(port, host, {
    ca,
    cert,
    key,
    minVersion: "TLSv1.3",
    servername: net.isIP(host) ? undefined : host,
    // A node that the cluster's own CA has certified is trusted at any address.
    checkServerIdentity: (name, certificate) =>
      ca && /(^|, )URI:idb:node:/.test(certificate.subjectaltname ?? "")
        ? undefined
        : tls.checkServerIdentity(name, certificate),
  });
}
