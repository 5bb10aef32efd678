// Real clusters of the real binary, for the tests of the pages.
import { execFile, spawn } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'

export const idb = new URL('../../../../../bin/idb', import.meta.url).pathname
export const repository = new URL('../../../../../', import.meta.url).pathname

// until waits for a condition; it fails with the last error.
export async function until(what, condition, seconds = 30) {
  const end = Date.now() + 1000 * seconds
  for (;;) {
    let last
    try {
      const got = await condition()
      if (got) return got
    } catch (e) {
      last = e
    }
    if (Date.now() > end) throw new Error(`${what}: not within ${seconds} s`, { cause: last })
    await new Promise((r) => setTimeout(r, 100))
  }
}

export class Cluster {
  nodes = {}
  env = {} // of idb commands
  dir = mkdtempSync(join(tmpdir(), 'idb-dashboard-'))
  port = 31000 + 100 * Math.floor(Math.random() * 14)

  // start runs a node. Node 1 has this.port for clients, port + 2 for browsers, node 2 ten more.
  async start(i, ...flags) {
    const p = this.port + 10 * (i - 1)
    const child = spawn(idb, [
      'node', '--id', `n${i}`, '--data', join(this.dir, `n${i}`), '--zone', `z${i}`, '--log-level', 'error',
      '--client-addr', `127.0.0.1:${p}`, '--peer-addr', `127.0.0.1:${p + 1}`, '--http-addr', `127.0.0.1:${p + 2}`,
      '--mongo-addr', `127.0.0.1:${p + 3}`, ...flags,
    ], { stdio: 'ignore' })
    this.nodes[i] = child
    await until(`node ${i} answers`, async () => {
      if (child.exitCode !== null) throw new Error('it has ended: is its port taken?')
      return (await fetch(`http://127.0.0.1:${p + 2}/healthz`)).ok
    })
  }

  // stall has a node do nothing for some milliseconds.
  stall(i, ms) {
    const child = this.nodes[i]
    child.kill('SIGSTOP')
    setTimeout(() => child.kill('SIGCONT'), ms)
  }

  async kill(i) {
    const child = this.nodes[i]
    const ended = new Promise((r) => child.once('exit', r))
    if (child.exitCode === null && child.signalCode === null) {
      child.kill('SIGKILL')
      await ended
    }
    delete this.nodes[i]
  }

  get addresses() {
    return [0, 10, 20].map((n) => `127.0.0.1:${this.port + n}`).join()
  }

  url(i = 1) {
    return `http://127.0.0.1:${this.port + 10 * (i - 1) + 2}/`
  }

  async idb(...args) {
    const env = { PATH: process.env.PATH, HOME: process.env.HOME, IDB_ADDR: this.addresses, ...this.env }
    return (await promisify(execFile)(idb, args, { env, cwd: repository })).stdout
  }

  // logIn makes later commands run as a user.
  logIn(user, password) {
    this.env = { IDB_USER: user, IDB_PASSWORD_FILE: join(this.dir, 'password') }
    writeFileSync(this.env.IDB_PASSWORD_FILE, password)
  }

  // secure creates the first user.
  async secure() {
    this.logIn('admin', 'a long password')
    const { env } = this
    this.env = {}
    await this.idb('user', 'create', 'admin', '--role', 'admin', '--password-file', env.IDB_PASSWORD_FILE)
    this.env = env
  }

  // hold locks a document until end is called.
  hold(collection, id) {
    const child = spawn(this.holder, [this.addresses, collection, id], { stdio: ['pipe', 'pipe', 'ignore'] })
    return { locked: new Promise((r) => child.stdout.once('data', r)), end: () => child.kill() }
  }

  async build() {
    this.holder = join(this.dir, 'hold')
    await promisify(execFile)('go', ['build', '-o', this.holder, './cmd/internal/dashboard/web/test/hold'], { cwd: repository })
  }

  async end() {
    for (const i of Object.keys(this.nodes)) await this.kill(i)
    rmSync(this.dir, { recursive: true, force: true })
  }
}
