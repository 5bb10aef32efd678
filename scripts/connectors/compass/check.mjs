// Compass for the web in Chromium: documents, explain, aggregations, the schema, indexes and validation rules.
import { execFileSync } from "node:child_process";
import { MongoClient } from "mongodb";
import { chromium } from "playwright-core";
import { assert, dbName, done, killNode, step, until, uri } from "../steps.mjs";
import { openCompass } from "./host.mjs";

const db = new MongoClient(uri).db();
const orders = await db.createCollection("orders", { validator: { total: { $gte: 0 } } });
await orders.insertMany(Array.from({ length: 30 }, (_, n) => ({ _id: n, status: n % 3 ? "paid" : "new", total: n })));
await orders.createIndex({ status: 1 });

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM || execFileSync("which", ["chromium"], { encoding: "utf8" }).trim(),
  args: ["--host-resolver-rules=MAP * ~NOTFOUND", "--disable-quic"],
});
const page = await browser.newPage({ viewport: { width: 1400, height: 900 } });
page.setDefaultTimeout(60_000);
const element = (id) => page.getByTestId(id);
const shows = (id, text) => element(id).filter({ hasText: text }).first().waitFor();
const openTab = (name) => element(`${name}-tab-button`).click();

async function enter(id, text) {
  await element(id).locator(".cm-content").fill(text);
}

// Soon after an empty filter gets the focus, Compass sets it to {}. That replaces any text entered meanwhile.
async function enterFilter(text) {
  const id = "query-bar-option-filter-input";
  await element(id).locator(".cm-content").focus();
  await shows(id, "{}");
  await page.evaluate(() => new Promise((resolve) => requestIdleCallback(resolve))); // React's effects have run
  await enter(id, text);
}

await step("connect and list the collections", async () => {
  await openCompass(page, uri);
  await page.getByRole("treeitem").hover();
  await page.getByRole("button", { name: "Connect", exact: true }).click();
  await page.getByRole("treeitem").getByText(dbName).click();
  await page.getByRole("treeitem").getByText("orders").click();
  await shows("crud-document-count-display", "of 30");
});

await step("filter and explain", async () => {
  await enterFilter('{ status: "new" }');
  await element("query-bar-apply-filter-button").click();
  await shows("crud-document-count-display", "of 10");
  await element("query-bar-explain-button").click();
  await shows("explain-plan-summary", /10\s*documents returned/);
  await shows("explain-stage", "IXSCAN");
  await element("explain-close-button").click();
});

await step("analyze the schema", async () => {
  await openTab("Schema");
  await element("analyze-schema-button").click();
  await shows("schema-field-name", "total");
  assert.deepEqual(await element("schema-field-name").allTextContents(), ["_id", "status", "total"]);
});

await step("run a pipeline", async () => {
  await openTab("Aggregations");
  await element("pipeline-builder-toggle-as-text").click();
  await enter("pipeline-text-editor", '[{ $group: { _id: null, sum: { $sum: "$total" } } }]');
  await element("pipeline-toolbar-run-button").click();
  await shows("pipeline-results-workspace", "435");
});

await step("list the indexes", async () => {
  await openTab("Indexes");
  await page
    .getByRole("row")
    .filter({ hasText: /status_1.*ready/i })
    .waitFor();
});

await step("show the validation rules", async () => {
  await openTab("Validation");
  await shows("validation-editor", "$gte");
});

await killNode();

await step("insert a document", async () => {
  await openTab("Documents");
  await element("crud-add-data-show-actions").click();
  await page.getByRole("menuitem", { name: "Insert document" }).click();
  await enter("insert-document-modal", '{ "_id": 30, "status": "new", "total": 7 }');
  await element("insert-document-modal").getByRole("button", { name: "Insert", exact: true }).click();
  await until("the document", () => orders.findOne({ _id: 30, total: 7 }));
  await shows("crud-document-count-display", "of 11");
});

await browser.close();
done();
