// What the developer of an application does with the dashboard: query and edit data, set a policy, watch clients.
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import { Browser } from './browser.js'
import { Cluster, idb, until } from './cluster.js'
import { startProvider } from './provider.js'

const cluster = new Cluster()
const browser = new Browser()
const password = 'a long password'
const oid = '507f1f77bcf86cd799439011'
const rows = 10_050 // more than the largest page

/** @typedef {import('playwright-core').Page} Page */
/** @typedef {import('playwright-core').Locator} Locator */

/** @type {(within: Page | Locator, name: string) => Promise<void>} */
const press = (within, name) => within.getByRole('button', { name, exact: true }).click()

/** @type {(page: Page, name: string | RegExp) => Promise<void>} */
const row = (page, name) => page.getByRole('row', { name }).first().waitFor()

/** @type {(page: Page, name: string) => Promise<void>} */
async function confirm(page, name) {
  await press(page, name)
  await press(page.getByRole('dialog'), name)
}

/** @type {(page: Page, name: string, text: string) => Promise<void>} */
async function type(page, name, text) {
  await page.getByRole('textbox', { name }).click()
  await page.keyboard.press('Control+A')
  await page.keyboard.insertText(text)
}

/** @type {(user: string, path: string) => Promise<Page>} */
async function open(user, path) {
  assert.ok((await browser.context.request.post(cluster.url() + 'login', { form: { user, password } })).ok())
  return browser.open(cluster.url() + '#/' + path)
}

/** @type {(page: Page) => Promise<string[]>} */
async function exported(page) {
  const download = page.waitForEvent('download')
  await press(page, 'Export as JSON')
  return readFileSync(await (await download).path(), 'utf8').trimEnd().split('\n')
}

before(async () => {
  await Promise.all([browser.start(), ...[1, 2, 3].map((i) => cluster.start(i))])
  await cluster.idb('cluster', 'init', '--nodes', cluster.addresses, '--shards', '2')
  const file = join(cluster.dir, 'rows.ndjson')
  writeFileSync(file, Array.from({ length: rows }, (_, n) => `{"_id":${n},"n":${n},"other":true}\n`).join(''))
  await cluster.idb('import', 'shop.rows', file)
  const order = '{"at":{"$date":"2026-01-02T00:00:00Z"},"name":"Ada/L","total":{"$numberDecimal":"1.10"}}'
  await cluster.idb('put', 'shop.orders', ':' + oid, order)
  await cluster.idb('put', 'shop.orders', 'b', '{"name":"Bob","size":{"h":1.0,"w":9007199254740993}}')
  await cluster.idb('put', 'tasks', 't1', '{"owner":"ada","title":"<b>Write</b>","notes":"secret"}')
  await cluster.idb('put', 'tasks', 't2', '{"owner":"bob"}')
  await cluster.secure()
  await cluster.idb('role', 'grant', 'member', 'read,write', '--on', 'tasks')
  await cluster.idb('user', 'create', 'ada', '--role', 'member', '--password-file', cluster.env.IDB_PASSWORD_FILE)
})

afterEach(async () => {
  await Promise.all(browser.context.pages().slice(1).map((page) => page.close()))
  assert.deepEqual(browser.faults, [])
})

after(() => Promise.all([browser.end(), cluster.end()]))

test('filters take the literals of mongosh, here and in the shell', async () => {
  const filter = `{_id: ObjectId("${oid}"), at: ISODate("2026-01-02"), total: NumberDecimal("1.1"), name: /^ada\\/l/i}`
  const page = await open('admin', 'data/shop.orders?q=' + encodeURIComponent(filter))
  await page.getByRole('status').getByText('1 document').waitFor()
  await page.getByRole('button', { name: oid, exact: true }).waitFor()
  const env = { ...cluster.env, IDB_ADDR: cluster.addresses }
  const shell = (/** @type {string} */ text) =>
    execFileSync(idb, ['shell'], { env, input: `count shop.orders ${text}`, encoding: 'utf8', stdio: 'pipe' })
  assert.equal(shell(filter), '1\n')
  assert.equal(shell('{name: {$regex: /^b/i}}'), '1\n')
  for (const bad of ['ObjectId("x")', 'ObjectId()', 'ISODate("2026-02-30")', 'NumberDecimal("x")', '/(/', '/a/q']) {
    assert.throws(() => shell(`{name: ${bad}}`), { status: 3 }, bad)
  }
  await type(page, 'Query', '{_id: ObjectId("x")}')
  await press(page, 'Run')
  await page.getByRole('alert').getByText('$oid').waitFor()
})

test('a cell is edited whole under a projection, unless the document has changed', async () => {
  const page = await open('admin', 'data')
  await page.getByRole('list', { name: 'Database shop' }).getByRole('link', { name: 'orders' }).click()
  await page.getByLabel('Projection').fill('name,size.h')
  await press(page, 'Run')
  await press(page, '{"h": 1.0}')
  assert.deepEqual(await page.getByRole('columnheader').allInnerTexts(), ['_id', 'name', 'size'])
  const input = page.getByLabel('Value of')
  const save = (/** @type {string} */ text) => input.fill(text).then(() => input.press('Enter'))
  assert.equal(await input.inputValue(), '{"h":1.0,"w":9007199254740993}')
  await save('1, "name": "injected"')
  await page.getByRole('alert').getByText('not valid JSON').waitFor()
  await browser.look(page, 'cell')
  await save('{h: 2.0, w: 9007199254740993}')
  await row(page, '"h": 2.0')
  assert.match(await cluster.idb('get', 'shop.orders', 'b'), /"name":"Bob","size":\{"h":2.0,"w":9007199254740993\}/)

  await press(page, 'Bob')
  await input.waitFor()
  await cluster.idb('update', 'shop.orders', 'b', '{"$set":{"name":"Rob"}}')
  await save('12345')
  await page.getByText('This changes the type from string to integer.').waitFor()
  assert.ok(await page.getByRole('button', { name: 'Save', exact: true }).isDisabled())
  await save('"Bobby"')
  await page.getByRole('alert').getByText('version is 3').waitFor()
})

test('a sort and a projection can be documents', async () => {
  const page = await open('admin', 'data/shop.rows?sort={n:-1}&fields={n:1,_id:0}')
  assert.equal((await exported(page))[0], `{"n": ${rows - 1}}`)
  await page.getByLabel('Sort').fill('{n: "down"}')
  await press(page, 'Run')
  await page.getByRole('alert').getByText('write the sort as').waitFor()
})

test('an export has all results', async () => {
  const page = await open('admin', 'data/shop.rows?sort=-n&fields=n,-_id')
  const lines = await exported(page)
  assert.equal(lines.length, rows)
  assert.ok(lines.every((line, i) => line === `{"n": ${rows - 1 - i}}`))
  await type(page, 'Query', '[{$match: {n: {$gte: 10}}}]')
  await press(page, 'Run')
  await page.getByText('50 results').waitFor()
  assert.equal((await exported(page)).length, rows - 10)
})

test('each stage has a preview, which never writes', async () => {
  const page = await open('admin', 'data/shop.rows')
  await type(page, 'Query', '[{$match: {n: {$lt: 7}}}, {$count: "few"}, {$out: "made"}, {$limit: 1}]')
  await press(page, 'Preview stages')
  const stages = page.getByRole('list', { name: 'Stages' }).getByRole('listitem')
  await stages.nth(0).getByText('"other": true').first().waitFor()
  await stages.nth(1).getByText('{"few": 7}').waitFor()
  await stages.nth(2).getByText('read-only').waitFor()
  assert.doesNotMatch(await cluster.idb('collection', 'list'), /made/)
  await browser.look(page, 'stages')
})

test('Explain follows the typed query, and indexes have kinds', async () => {
  await cluster.idb('index', 'create', 'shop.rows', 'n', '--wait', '1m')
  await cluster.idb('index', 'create', 'shop.orders', 'name', '--search', '--name', 'a')
  await cluster.idb('index', 'create', 'shop.orders', 'place', '--geo', '--name', 'b')
  await cluster.idb('index', 'create', 'shop.orders', 'embedding', '--vector', '3', '--name', 'c')
  await cluster.idb('index', 'create', 'shop.orders', 'name,at', '--name', 'd')
  const page = await open('admin', 'data/shop.rows')
  await page.getByText('more available').waitFor()
  await type(page, 'Query', '{n: 5}')
  await press(page, 'Explain')
  const plan = page.getByText('Index n_1', { exact: true }).first()
  await plan.waitFor()
  await type(page, 'Query', '{other: 5}')
  await plan.waitFor({ state: 'hidden' })
  await press(page, 'Explain')
  await page.getByText('Collection scan', { exact: true }).first().waitFor()
  await type(page, 'Query', '[{$match: {n: 5}}]')
  await press(page, 'Explain')
  await plan.waitFor()
  await type(page, 'Query', '{_id: 5}')
  await press(page, 'Explain')
  await page.getByText('Lookup by ID').waitFor()
  await page.goto(cluster.url() + '#/queries')
  await row(page, /"other".*needs an index/)
  await page.goto(cluster.url() + '#/data/shop.orders/indexes')
  const kinds = ['a search name', 'b geospatial (2dsphere) place', 'c vector search embedding', 'd compound name, at']
  await Promise.all(kinds.map((kind) => row(page, kind)))
})

test('the advice to make an index local is applied', async () => {
  await cluster.idb('index', 'create', 'shop.rows', 'code', '--global', '--sparse', '--wait', '1m')
  await until('the advice', async () => {
    await cluster.idb('update', 'shop.rows', '--where', '{"n":{"$lt":200}}', '{"$inc":{"code":1}}')
    return (await cluster.idb('index', 'advise', 'shop.rows')).includes('--off')
  })
  const page = await open('admin', 'data/shop.rows/indexes')
  await confirm(page, 'Make local')
  await row(page, 'code_1 single field code sparse ready')
})

test('keys and providers are listed, and a policy is edited and tried', async (t) => {
  const issuer = await startProvider(t, { redirects: [cluster.url() + 'login/oidc/corp/callback'] })
  await cluster.idb('provider', 'set', 'corp', '--issuer', issuer, '--audience', 'idb', '--role', 'staff=member')
  await cluster.idb('key', 'create', 'shop', '--role', 'reader')
  await cluster.idb('policy', 'set', 'tasks', '{"version":2,"roles":{}}')
  const page = await open('admin', 'security')
  await row(page, 'shop reader never')
  await row(page, /^corp .* staff: member/)
  await confirm(page, 'Revoke')
  await page.getByText('No API keys').waitFor()

  await page.getByRole('link', { name: 'tasks' }).click()
  await type(page, 'Policy', '{version: 2, roles: {member: {raed: {}}}}')
  await confirm(page, 'Set policy')
  await page.getByRole('alert').getByText('raed').waitFor()
  await page.keyboard.press('Escape')
  await type(page, 'Policy', '{version: 2, roles: {member: {read: {owner: "$$user.id"}, hidden: ["notes"]}}}')
  await confirm(page, 'Set policy')
  await page.getByText('Saved version 2 is in force').waitFor()

  await page.getByLabel('User', { exact: true }).fill('ada')
  await page.getByLabel('Document ID').fill('t1')
  await press(page, 'Try')
  await page.getByRole('status').getByText('<b>Write</b>').waitFor()
  assert.doesNotMatch(await page.getByRole('status').innerText(), /secret/)
  await browser.look(page, 'policy')
  await page.getByLabel('Operation').selectOption('update')
  await page.getByLabel('Change').fill('{$set: {notes: 1}}')
  await press(page, 'Try')
  await page.getByText('Denied: the access policy does not allow changing the field notes').waitFor()
  await page.getByLabel('User', { exact: true }).fill('corp:eve')
  await page.getByLabel('Groups').fill('staff')
  await press(page, 'Try')
  await page.getByText('Denied: the access policy hides the document').waitFor()

  await cluster.idb('policy', 'set', 'tasks', '{"version":2,"roles":{}}')
  await confirm(page, 'Set policy')
  await page.getByRole('alert').getByText('version').waitFor()
  await page.keyboard.press('Escape')
  await confirm(page, 'Remove policy')
  await page.getByText('has no access policy').waitFor()
})

test('a restricted user gets only what the policy allows', async () => {
  const member = { read: { owner: '$$user.id' }, hidden: ['notes'] }
  await cluster.idb('policy', 'set', 'tasks', JSON.stringify({ version: 2, roles: { member } }))
  const page = await open('ada', 'data/tasks')
  assert.deepEqual(await exported(page), ['{"_id": "t1", "owner": "ada", "title": "<b>Write</b>"}'])
  await press(page, 'Explain')
  await page.getByText('No plan').waitFor()
  await press(page, 'ada')
  await page.getByLabel('Value of').fill('"bob"')
  await page.keyboard.press('Enter')
  await page.getByRole('alert').getByText('access policy').waitFor()
  await type(page, 'Query', '[{$group: {_id: "$notes", n: {$sum: 1}}}]')
  await press(page, 'Preview stages')
  await page.getByText('{"_id": null, "n": 1}').waitFor()

  await press(page, 'Policy')
  await page.getByLabel('User', { exact: true }).fill('admin')
  await press(page, 'Try')
  await page.getByRole('alert').getByText('lacks the users permission').waitFor()
  await confirm(page, 'Remove policy')
  await page.getByRole('dialog').getByText('permission denied').waitFor()
  await page.goto(cluster.url() + '#/security')
  await page.getByText('No identity providers').waitFor()
  await page.goto(cluster.url() + '#/clients')
  await page.getByRole('alert').getByText('permission').first().waitFor()
})

test('sinks, consumer groups, sessions and live queries of all nodes are listed', async () => {
  await cluster.idb('consumer', 'create', 'billing', 'tasks')
  await cluster.idb('sink', 'create', 'archive', 'tasks', join(cluster.dir, 'archive'))
  const env = { ...cluster.env, IDB_ADDR: cluster.addresses }
  cluster.nodes.watcher = spawn(idb, ['watch', 'tasks'], { env, stdio: 'ignore' })
  const headers = { Authorization: 'Basic ' + btoa('ada:' + password) }
  const subscribe = (/** @type {string} */ title) =>
    fetch(`${cluster.url(2)}v1/live/tasks?filter={"title":"${title}"}`, { headers })
  const streams = await Promise.all(['one', 'two'].map(subscribe))
  const page = await open('admin', 'clients')
  await row(page, 'tasks {"title":?} ada n2 2')
  await row(page, /^admin .*native 127.0.0.1/)
  await row(page, 'billing tasks')
  await row(page, /^archive tasks .*archive/)
  await browser.look(page, 'clients')
  await Promise.all(streams.map((stream) => stream.body?.cancel()))
  await page.getByText('No live queries').waitFor()
})

test('the overview has snippets, and the charts have percentiles', async () => {
  const page = await open('admin', '')
  const snippet = page.getByRole('region', { name: 'Connection strings' }).locator('code').last()
  await press(page, 'Python')
  await snippet.getByText(`Client("idb://admin@${cluster.addresses}/`).waitFor()
  await press(page, 'curl')
  const line = (await snippet.innerText()).replace('--user admin', `--user 'admin:${password}'`)
  assert.match(execFileSync('sh', ['-c', line], { encoding: 'utf8', stdio: 'pipe' }), /shop\.orders/)
  await page.getByLabel('Latency statistic').selectOption('p99')
  const latency = page.getByRole('figure').filter({ hasText: 'Latency' }).locator('strong')
  await until('a percentile', async () => {
    await cluster.idb('count', 'shop.rows', '{"other":1}')
    return Number(await latency.innerText()) > 0
  })
  await until('a recorded histogram', async () => {
    const { nodes } = await (await page.request.get(cluster.url() + 'v1/metric-history')).json()
    return JSON.stringify(nodes).includes('"latency":{"counts":[')
  })
})
