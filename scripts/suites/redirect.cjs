// Preloaded into Mocha. Some tests name other hosts: their connections fail here, before a lookup or a packet
// leaves the process.
const net = require("node:net");

const connect = net.Socket.prototype.connect;
net.Socket.prototype.connect = function (...args) {
  const { host, port } = args.flat()[0];
  if (host === "127.0.0.1" && String(port) === process.env.SUITE_PORT) return connect.apply(this, args);
  const error = Object.assign(new Error(`getaddrinfo ENOTFOUND ${host}`), { code: "ENOTFOUND" });
  process.nextTick(() => this.destroy(error));
  return this;
};
