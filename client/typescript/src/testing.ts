// A throwaway server for an application's tests, in Node.js.

import { spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

const BANNER = /IDB_ADDR='?(?:idb:\/\/)?([^'\s]+).*\s(https?:\/\/[\w.]+:\d+)\S* +the dashboard/s;

export interface TestServerOptions {
  /** The program: by default $IDB_TEST_BINARY, or `idb` in the PATH. */
  binary?: string;
  /** More flags of `idb dev`. */
  flags?: readonly string[];
}

export interface TestServer {
  url: string;
  httpUrl: string;
  directory: string;
  /** Ends the server and deletes its data. */
  stop(): Promise<void>;
}

/** Starts `idb dev` with temporary data, on free ports. */
export async function startTestServer(options: TestServerOptions = {}): Promise<TestServer> {
  const { binary = process.env.IDB_TEST_BINARY || "idb", flags = [] } = options;
  const directory = mkdtempSync(join(tmpdir(), "idb-test-"));
  const child = spawn(binary, ["dev", "--port=0", "--data", directory, ...flags], {
    env: { PATH: process.env.PATH }, // IDB_ variables would configure it.
    stdio: ["ignore", "ignore", "pipe"],
  });
  const closed = new Promise((resolve) => child.on("close", resolve));
  const kill = (): boolean => child.kill("SIGKILL");
  process.on("exit", kill);
  const stop = async (): Promise<void> => {
    process.off("exit", kill);
    kill();
    await closed;
    rmSync(directory, { recursive: true, force: true });
  };

  let output = "";
  const found = await new Promise<RegExpExecArray | undefined>((resolve) => {
    child.on("error", (error) => {
      output = `${error.message} (install idb, or set IDB_TEST_BINARY)`;
    });
    child.on("close", () => resolve(undefined));
    child.stderr.on("data", (chunk) => {
      output += chunk;
      const match = BANNER.exec(output);
      if (match) resolve(match);
    });
  });
  child.stderr.removeAllListeners("data").resume();
  if (found?.[2]) return { url: `idb://${found[1]}`, httpUrl: found[2], directory, stop };
  await stop();
  throw new Error(`idb dev did not start: ${output}`);
}
