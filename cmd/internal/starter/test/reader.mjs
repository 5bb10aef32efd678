// A reader of the manual, with one terminal and a browser for each person.
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { Browser } from "../../dashboard/web/test/browser.js";
import { repository, until } from "../../dashboard/web/test/cluster.js";

/** @param {string} name */
export const manual = (name) => readFileSync(join(repository, "docs", name), "utf8");

/**
 * Returns a page's text from one heading up to another, or to its end.
 * @type {(page: string, from: string, to?: string) => string}
 */
export function section(page, from, to) {
  const start = page.indexOf(`# ${from}\n`);
  const end = to ? page.indexOf(`# ${to}\n`) : page.length;
  assert.ok(start >= 0 && end > start, `no section from ${from} to ${to}`);
  return page.slice(start, end);
}

/** What a numbered step can say. A locator that matches twice fails, so "sees" also detects duplicates. */
const ACTIONS = [
  [
    /^opens `(.+)`$/,
    async (page, url) => {
      await until(`${url} responds`, async () => (await fetch(url, { signal: AbortSignal.timeout(30000) })).ok, 120);
      await page.goto(url, { waitUntil: "networkidle" });
    },
  ],
  [/^clicks \*\*(.+)\*\*$/, (page, name) => page.getByRole("button", { name }).first().click()],
  [
    /^enters `(.+)` in \*\*(.+)\*\*$/,
    async (page, text, label) => {
      await page.waitForLoadState();
      await page.getByLabel(label, { exact: true }).fill(text);
      await page.keyboard.press("Enter");
      // A page from a server ignores input until it is hydrated.
      if (label === "Name") await page.getByRole("status").getByText("Live").waitFor();
    },
  ],
  [/^clears \*\*(.+)\*\*$/, (page, label) => page.getByLabel(label).clear()],
  [/^sees `(.+)`$/, (page, text) => page.getByText(text, { exact: true }).waitFor()],
  [/^no longer sees `(.+)`$/, (page, text) => page.getByText(text, { exact: true }).waitFor({ state: "detached" })],
];

export class Reader {
  dir = mkdtempSync(join(tmpdir(), "idb-starter-"));
  people = {};
  output = "";

  /**
   * Opens a terminal in an empty directory. It fails if a port of the manual is taken.
   * @param {import("node:test").TestContext} t
   */
  static async start(t) {
    for (const port of [3000, 3001, 7400, 7401, 7402, 7403, 7404]) {
      await until(`port ${port} is free`, async () => {
        const server = createServer().listen(port, "127.0.0.1");
        await once(server, "listening");
        return once(server.close(), "close");
      });
    }
    const reader = new Reader();
    t.after(() => reader.end(t));
    await reader.type("set -e; echo shell=$$");
    // make starters-test has run the first command of the tutorial's first block.
    const [, exports] = manual("tutorial.md").match(/^make build sdk-packages\n(.*)\n```/m);
    await reader.type(`${exports}\ncd '${reader.dir}'`);
    return reader;
  }

  constructor() {
    const { NODE_TEST_CONTEXT: _, ...env } = process.env;
    // script provides a real terminal, which stops a background job that reads from it.
    this.shell = spawn("script", ["-qefc", "exec bash --norc --noediting +o history", "/dev/null"], {
      cwd: repository,
      env,
    });
    for (const stream of [this.shell.stdout, this.shell.stderr]) {
      stream.on("data", (text) => {
        this.output += String(text).replaceAll("\r", "");
      });
    }
  }

  /** @param {string} commands */
  async type(commands) {
    const marker = crypto.randomUUID();
    // The quotes keep the terminal's echo from matching.
    this.shell.stdin.write(`{\n${commands}\n}; echo "done"-${marker}\n`);
    await until(commands, () => this.output.includes(`done-${marker}`) || this.shell.exitCode !== null, 600);
    assert.equal(this.shell.exitCode, null, commands);
  }

  /**
   * Runs the commands and the numbered steps, applies the diffs, and compares quoted code with its file.
   * @param {string} text
   */
  async follow(text, { withCode = true } = {}) {
    for (const [, language, block, step] of text.matchAll(/^```(\w+)\n(.*?)\n```$|^\d+\. ([^\n]+)/gms)) {
      if (step) await this.act(step);
      else if (language === "sh") await this.type(block);
      else if (withCode) this.code(language, block);
    }
  }

  /** @type {(language: string, block: string) => void} */
  code(language, block) {
    const [, name, code] = block.match(/^\/\/ (\S+)\n(.*)/s);
    const without = (sign) =>
      code
        .split("\n")
        .filter((line) => line[0] !== sign)
        .map((line) => line.slice(1))
        .join("\n");
    if (language === "diff") this.replace(name, without("+"), without("-"));
    else assert.ok(this.read(name).includes(code), `${name} lacks ${code}`);
  }

  /** @param {string} sentence such as "Ada clicks **Log in**, and sees `Milk`." */
  async act(sentence) {
    const [, name, clauses] = sentence.match(/^(\w+) (.*)\.$/);
    const { page } = await this.person(name);
    for (const clause of clauses.split(/, (?:and )?/)) {
      const [pattern, action] =
        ACTIONS.find(([pattern]) => pattern.test(clause)) ?? assert.fail(`unknown step: ${clause}`);
      await action(page, ...clause.match(pattern).slice(1));
    }
  }

  /** @param {string} name */
  async person(name) {
    if (this.people[name]) return this.people[name];
    const person = { browser: new Browser(), loads: 0, sockets: [], received: "" };
    this.people[name] = person;
    await person.browser.start();
    person.page = await person.browser.open("about:blank");
    person.page.on("load", () => person.loads++);
    person.page.on("websocket", (socket) => {
      person.sockets.push(socket);
      socket.on("framereceived", ({ payload }) => {
        person.received += payload;
      });
    });
    return person;
  }

  /** @param {string} name */
  read(name) {
    return readFileSync(join(this.dir, name), "utf8");
  }

  /** @type {(name: string, text: string) => void} */
  write(name, text) {
    mkdirSync(dirname(join(this.dir, name)), { recursive: true });
    writeFileSync(join(this.dir, name), text);
  }

  /** @type {(name: string, before: string, after: string) => void} */
  replace(name, before, after) {
    const parts = this.read(name).split(before);
    assert.equal(parts.length, 2, `${name} must have this once: ${before}`);
    this.write(name, parts.join(after));
  }

  /** Fails if a page has logged an error other than a lost connection. */
  assertNoFaults() {
    const faults = Object.values(this.people).flatMap(({ browser }) => browser.faults);
    assert.deepEqual(
      faults.filter((fault) => !fault.includes("WebSocket connection to")),
      [],
    );
  }

  /** @param {import("node:test").TestContext} t */
  async end(t) {
    if (!t.passed) t.diagnostic(this.output);
    for (const [name, { browser, page }] of Object.entries(this.people)) {
      if (!t.passed) t.diagnostic(`${name} sees: ${await page?.innerText("body").catch(String)}\n${browser.faults}`);
      await browser.end();
    }
    // The shell's process ID also identifies its terminal session, which has all its jobs.
    spawnSync("pkill", ["-KILL", "-s", this.output.match(/shell=(\d+)/)[1]]);
    if (this.shell.kill("SIGKILL")) await once(this.shell, "exit");
    rmSync(this.dir, { recursive: true, maxRetries: 5 });
  }
}
