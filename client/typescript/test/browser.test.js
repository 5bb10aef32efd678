// What only a real browser shows. CHROMIUM names it.

import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { startNode } from "./support.js";

const CHROMIUM = process.env.CHROMIUM || "chromium";
const skip = spawnSync(CHROMIUM, ["--version"]).error && "needs Chromium";

const page = (url) => `
<script type="importmap">{ "imports": { "#platform": "/dist/platform-web.js" } }</script>
<script type="module">
  import { Client } from "/dist/index.js";
  const notes = (transport) => new Client("${url}", { transport }).collection("notes");
  const results = await Promise.allSettled([notes("websocket").live().ready(), notes("fetch").count()]);
  await fetch("/", { method: "POST", body: JSON.stringify(results.map(({ reason }) => String(reason))) });
</script>`;

test("an origin that is not allowed is an error", { skip, timeout: 180_000 }, async (t) => {
  const node = await startNode();
  const site = createServer(async (request, response) => {
    if (request.method === "POST") site.emit("report", await json(request));
    const isScript = /^\/dist\/[\w/-]+\.js$/.test(request.url);
    response.setHeader("Content-Type", isScript ? "text/javascript" : "text/html");
    response.end(isScript ? readFileSync(`.${request.url}`) : page(node.httpUrl));
  });
  await once(site.listen(0, "127.0.0.1"), "listening");
  const flags = [
    "--headless",
    "--no-sandbox",
    "--no-proxy-server",
    "--disable-background-networking",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    `--user-data-dir=${node.directory}/browser`,
  ];
  const browser = spawn(CHROMIUM, [...flags, `http://127.0.0.1:${site.address().port}`]);
  browser.stderr.resume();
  const closed = once(browser, "close");
  t.after(async () => {
    browser.kill();
    await closed;
    site.close();
    await node.stop();
  });
  const [errors] = await once(site, "report");
  for (const error of errors) assert.match(error, /^AuthError.*--http-origins/);
});
