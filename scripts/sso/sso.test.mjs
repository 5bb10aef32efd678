// idb login, PyMongo and scim2-tester on three nodes, with a real provider. A person's part is done in Chromium.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { Browser } from '../../cmd/internal/dashboard/web/test/browser.js'
import { Cluster, idb, until } from '../../cmd/internal/dashboard/web/test/cluster.js'
import { signIn, startProvider } from '../../cmd/internal/dashboard/web/test/provider.js'

const run = promisify(execFile)
const python = (script, ...args) => run(process.env.IDB_TEST_PYTHON, [join(import.meta.dirname, script), ...args])

test('single sign-on', async (t) => {
  const cluster = new Cluster()
  const browser = new Browser()
  t.after(() => Promise.all([cluster.end(), browser.end()]))
  await Promise.all([browser.start(), ...[1, 2, 3].map((i) => cluster.start(i))])
  await cluster.idb('cluster', 'init', '--nodes', cluster.addresses, '--shards', '1')
  await cluster.idb('put', 'orders', 'o1', '{"total": 42}')
  await cluster.secure()
  // Tokens that expire within 30 seconds are refreshed by every command.
  const issuer = await startProvider(t, { redirects: [cluster.url()], seconds: 29 })
  const register = (...flags) => cluster.idb('provider', 'set', 'corp', '--issuer', issuer, '--client-id', 'idb', '--groups', 'realm_access.roles', '--role', 'staff=reader', ...flags)
  const person = (...args) => run(idb, args, { env: { HOME: cluster.dir, IDB_ADDR: cluster.addresses } })

  // confirm waits for a program that asks for a device login.
  async function confirm(program, name) {
    let said = ''
    program.child.stderr.on('data', (text) => (said += text))
    const url = await Promise.race([program, until('the URL is printed', () => said.match(/open "(.*?)"/)?.[1])])
    await browser.context.clearCookies()
    const page = await browser.open(url)
    await page.getByRole('button', { name: 'Confirm' }).click()
    await signIn(page, name)
    await page.getByRole('heading', { name: 'Done' }).waitFor()
    return program
  }

  await t.test('idb login, refresh and logout', async () => {
    await register('--audience', 'idb')
    await assert.rejects(person('get', 'orders', 'o1'), /authentication required/)
    await confirm(person('login'), 'ada')
    const folder = join(cluster.dir, '.local/state/idb/logins')
    const file = join(folder, readdirSync(folder)[0])
    const stored = () => JSON.parse(readFileSync(file))
    const first = stored()
    assert.equal(statSync(file).mode & 0o777, 0o600)

    // The provider rotates refresh tokens, and ends the login if one is used twice.
    for (const { stdout } of await Promise.all([1, 2, 3, 4].map(() => person('get', 'orders', 'o1')))) assert.match(stdout, /42/)
    await assert.rejects(person('put', 'orders', 'o2', '{}'), /user corp:ada lacks the write permission/)
    assert.notEqual(stored().RefreshToken, first.RefreshToken)

    const refresh = (token) => fetch(`${issuer}/token`, { method: 'POST', body: new URLSearchParams({ client_id: 'idb', grant_type: 'refresh_token', refresh_token: token }) })
    const last = stored().RefreshToken
    assert.doesNotMatch((await person('logout')).stderr, /did not revoke/)
    await assert.rejects(person('get', 'orders', 'o1'), /authentication required/)
    assert.equal((await refresh(last)).status, 400)
  })

  await t.test("PyMongo's human callback", async () => {
    await register('--audience', 'urn:idb')
    const { stdout } = await confirm(python('pymongo_test.py', `mongodb://127.0.0.1:${cluster.port + 3}/?directConnection=true`), 'bob')
    assert.match(stdout, /'total': 42/)
  })

  await register('--audience', 'urn:idb', '--scim', 'userName')
  await cluster.idb('role', 'grant', 'provisioner', 'provision', '--on', '*')
  const key = (await cluster.idb('key', 'create', 'corp-scim', '--role', 'provisioner')).trim()
  const endpoint = cluster.url(2) + 'scim/v2/corp'

  await t.test('scim2-tester', async () => {
    const { stdout } = await python('scim_test.py', endpoint, key).catch((e) => assert.fail(e.stdout + e.stderr))
    t.diagnostic(stdout)
  })

  await t.test('a deactivation ends a login with access tokens', async () => {
    const send = (method, path, body) => fetch(endpoint + path, { method, headers: { Authorization: `Bearer ${key}` }, body: JSON.stringify(body) }).then((r) => r.json())
    const { id } = await send('POST', '/Users', { schemas: ['urn:ietf:params:scim:schemas:core:2.0:User'], userName: 'eve' })
    await confirm(person('login', 'corp'), 'eve')
    assert.match((await person('get', 'orders', 'o1')).stdout, /42/)
    await send('PATCH', `/Users/${id}`, { Operations: [{ op: 'Replace', path: 'active', value: 'False' }] })
    await until('the user is rejected', () => person('get', 'orders', 'o1').then(() => false, (e) => /is deactivated/.test(e.stderr)))
  })

  await t.test('a restored cluster has the provisioned users and the revocations', async (t) => {
    const restored = Object.assign(new Cluster(), { port: cluster.port + 50 })
    t.after(() => restored.end())
    const [backup, backupKey] = [join(cluster.dir, 'backup'), join(cluster.dir, 'backup.key')]
    await cluster.idb('cert', 'revoke', '--serial', 'abc123')
    await cluster.idb('backup', 'key', backupKey)
    await Promise.all([cluster.idb('backup', 'create', backup, '--key-file', backupKey), restored.start(1)])
    await restored.idb('cluster', 'init', '--nodes', `127.0.0.1:${restored.port}`, '--shards', '1', '--replicas', '1')
    await restored.idb('backup', 'restore', backup, '--key-file', backupKey)
    restored.env = cluster.env
    assert.match(await restored.idb('cert', 'revoked'), /abc123/)
    const users = (c) => fetch(c.url() + 'scim/v2/corp/Users', { headers: { Authorization: `Bearer ${key}` } }).then((r) => r.text())
    assert.match(await users(restored), /"active":false.*"userName":"eve"/)
    assert.equal(await users(restored), (await users(cluster)).replaceAll(cluster.url(), restored.url()))
  })
})
