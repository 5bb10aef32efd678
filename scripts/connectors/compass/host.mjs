// Compass for the web is the user interface of Atlas, and gets its settings and its sockets from there.
// This file provides them within the browser's driver, so no request of the page reaches a network.
import { readFileSync } from "node:fs";
import { connect } from "node:tls";
import { BSON } from "mongodb";

const html = `<!doctype html><meta charset="utf-8"><div id="root" style="height: 100vh"></div>
<script src="/node_modules/react/umd/react.production.min.js"></script>
<script src="/node_modules/react-dom/umd/react-dom.production.min.js"></script>
<script type="module">
  window.__compassWebSharedRuntime = { React, ReactDOM };
  const { CompassWeb } = await import("/node_modules/@mongodb-js/compass-web/dist/compass-web.mjs");
  ReactDOM.render(React.createElement(CompassWeb, { orgId: "org", projectId: "project" }), root);
</script>`;

const preferences = {
  featureFlags: { trackUsageStatistics: false, enableGenAIFeatures: false, enableGuideCues: false },
  appUser: { isOptedIntoDataExplorerGenAIFeatures: false },
  currentOrganization: {},
  userRoles: { isDataAccessAdmin: true },
};

// Opens Compass in a page, with one connection named "cluster".
export async function openCompass(page, uri) {
  const [, hosts, options] = uri.match(/@([^/]+)\/[^?]*\?(.*)/);
  const ca = readFileSync(new URLSearchParams(options).get("tlsCAFile"));
  const connection = {
    id: "cluster",
    connectionOptions: { connectionString: uri.replace(/&tlsCAFile=[^&]*/, "") }, // a browser has no files
    atlasMetadata: { orgId: "org", projectId: "project", clusterName: "cluster", clusterState: "IDLE", supports: {} },
  };
  await page.route(/./, (route) => {
    const path = new URL(route.request().url()).pathname;
    if (path === "/") return route.fulfill({ contentType: "text/html", body: html });
    if (path.startsWith("/node_modules/")) return route.fulfill({ path: `.${path}` });
    if (path.endsWith("/preferences")) return route.fulfill({ json: preferences });
    if (path.endsWith("/connectionInfo")) return route.fulfill({ json: [connection] });
    return route.abort();
  });
  await page.routeWebSocket(/./, (link) => relay(link, hosts.split(","), ca));
  await page.goto("http://localhost/");
}

// The driver's connections share a WebSocket. A frame is a BSON header and the bytes of one connection.
// The header has the source's address and port (sa, sp), the destination's (da, dp), and v, which is -1 at the end.
function relay(link, hosts, ca) {
  const sockets = new Map();
  link.onMessage((frame) => {
    const size = frame.readInt32LE(0);
    const { v, sa, sp, da, dp } = BSON.deserialize(frame.subarray(0, size));
    if (v === -1 || !hosts.includes(`${da}:${dp}`)) {
      sockets.get(sp)?.destroy();
      return;
    }
    if (!sockets.has(sp)) {
      const header = (fields) => BSON.serialize({ sa: da, sp: dp, da: sa, dp: sp, ...fields });
      const socket = connect({ host: da, port: dp, ca });
      socket.on("data", (data) => link.send(Buffer.concat([header({ v: 1, sz: data.length }), data])));
      socket.on("error", () => {}); // "close" follows
      socket.on("close", () => link.send(Buffer.from(header({ v: -1, sz: 0, er: "closed" }))));
      sockets.set(sp, socket);
    }
    sockets.get(sp).write(frame.subarray(size));
  });
}
