// What people do with the dashboard, in a browser, on a cluster of three nodes.
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { gzipSync } from 'node:zlib'
import { about } from '../src/lib/command.js'
import { duration, moment } from '../src/lib/format.js'
import { fold, Num, strict, tokens } from '../src/lib/json.js'
import { trees } from '../src/lib/waits.js'
import { Browser } from './browser.js'
import { Cluster, repository, until } from './cluster.js'
import { signIn, startProvider } from './provider.js'

const cluster = new Cluster()
const browser = new Browser()

before(async () => {
  await cluster.build()
  await Promise.all([1, 2, 3].map((i) => cluster.start(i)))
  await cluster.idb('cluster', 'init', '--nodes', cluster.addresses, '--shards', '4')
  await browser.start()
})

after(async () => {
  await browser.end()
  await cluster.end()
})

const heading = (page, name, timeout) => page.getByRole('heading', { name, exact: false }).first().waitFor({ timeout })

test('the first page is small', async () => {
  const html = await (await fetch(cluster.url())).text()
  let size = gzipSync(html).length
  for (const [, path] of html.matchAll(/(?:src|href)="([^"]+)"/g)) {
    const r = await fetch(new URL(path, cluster.url()))
    assert.ok(r.ok, path)
    size += gzipSync(Buffer.from(await r.arrayBuffer())).length
  }
  assert.ok(size < 200e3, `${size} bytes`)
})

test('a collection is made, and the cities are loaded from a file', async () => {
  const page = await browser.open(cluster.url() + '#/data')
  await page.getByRole('button', { name: 'New' }).click()
  const make = page.getByRole('dialog', { name: 'New collection' })
  await make.getByLabel('Name').fill('cities')
  await make.getByLabel('Separator').fill('/')
  await make.getByText('idb collection create cities --separator /').waitFor()
  await make.getByRole('button', { name: 'New' }).click()
  await page.getByRole('button', { name: 'Import' }).click()
  const dialog = page.getByRole('dialog', { name: 'Import into cities' })
  await dialog.getByLabel('JSON file').setInputFiles(repository + 'testdata/cities.ndjson.gz')
  await dialog.getByText('idb import cities cities.ndjson.gz').waitFor()
  await browser.look(page, 'import')
  await dialog.getByRole('button', { name: 'Import' }).click()
  await page.getByText('171,075 documents').waitFor({ timeout: 120000 })
  await page.close()
})

test('the overview shows nodes and leaders', async () => {
  const page = await browser.open(cluster.url())
  await heading(page, 'The cluster is healthy')
  for (const n of ['n1', 'n2', 'n3']) await page.getByRole('row', { name: new RegExp(`^${n} ready`) }).waitFor()
  await page.getByText('4 shard groups', { exact: false }).waitFor()
  await page.getByText(`mongodb://127.0.0.1:${cluster.port + 3}/`, { exact: true }).waitFor()
  const native = await page.getByText(/^idb:\/\//).innerText()
  assert.equal(native, `idb://${cluster.addresses}/`)
  assert.match(await cluster.idb('collection', 'list', '--addr', native), /cities/)
  await page.waitForTimeout(4500) // for the charts
  await browser.look(page, 'overview')
  await page.close()
})

test('charts start from the history, and insights show their evidence', async () => {
  const recorded = async () => (await (await fetch(cluster.url() + 'v1/metric-history')).json()).nodes.every((n) => n.samples.length >= 3)
  await until('three samples', recorded, 90)
  await cluster.idb('put', 'paged', 'a', '{}')
  for (let i = 0; i < 10; i++) await cluster.idb('find', 'paged', '--skip', '5000', '--limit', '10', '--sort', '<b>')

  const page = await browser.context.newPage()
  await page.clock.install()
  await page.clock.pauseAt(Date.now() + 1000) // the page gets no second status, from which it could compute a rate
  await page.goto(cluster.url())
  await until('filled charts', async () => (await page.locator('figure').first().getAttribute('data-points')) >= 3)
  await page.clock.resume()

  await page.getByRole('link', { name: 'Insights', exact: true }).click()
  const insight = page.getByRole('listitem').filter({ hasText: 'Queries on paged skip many documents' })
  await insight.getByText('10 queries sorted by "<b>" skipped 5000 documents').waitFor()
  await insight.getByText("idb find paged --limit 100 --sort '<b>'").waitFor()
  await insight.locator('canvas').waitFor()
  await page.getByLabel('Period').selectOption('Last four weeks')
  await page.getByText('Free disk space').waitFor()
  await browser.look(page, 'insights')
  await page.close()
  await cluster.idb('collection', 'drop', 'paged', '--yes')
  await cluster.idb('collection', 'purge', 'paged')
})

test('the live switch keeps the results up to date', async () => {
  await cluster.idb('put', 'scores', 'a', '{"n": 1}')
  const page = await browser.open(cluster.url() + '#/data/scores?sort=-n&limit=2')
  const shows = (want) => until(want, async () => (await page.locator('tbody .id').allInnerTexts()).join() === want)
  await shows('a')
  await page.getByRole('switch', { name: 'Live' }).check()
  await cluster.idb('put', 'scores', ':7', '{"n": 2}')
  await shows('7,a')
  await cluster.idb('put', 'scores', 'c', '{"n": 3}')
  await shows('c,7')
  await page.getByText('2 documents, more available').waitFor()
  await browser.look(page, 'query-live')

  const editor = page.getByRole('textbox', { name: 'Query' })
  await editor.click()
  await page.keyboard.insertText('{n: {$lt: 3}}')
  await page.keyboard.press('Control+Enter')
  await shows('7,a')
  await cluster.idb('delete', 'scores', 'a')
  await shows('7')
  await page.getByRole('button', { name: '7', exact: true }).click()
  await page.getByRole('textbox', { name: 'The document' }).getByText('"n"').waitFor()
  await page.close()
  await cluster.idb('collection', 'drop', 'scores', '--yes')
  await cluster.idb('collection', 'purge', 'scores')
})

test('an area that is drawn on the map becomes a filter', async () => {
  const page = await browser.open(cluster.url() + '#/data')
  await page.getByRole('link', { name: /^cities/ }).click()
  await page.getByRole('button', { name: 'Map' }).click()
  await page.getByRole('button', { name: 'Draw a query area' }).click()
  const city = await page.locator('.map circle').first().boundingBox()
  await page.mouse.move(city.x, city.y)
  await page.mouse.down()
  await page.mouse.move(city.x + 40, city.y)
  await page.mouse.up()
  await page.getByRole('textbox', { name: 'Query' }).getByText('$centerSphere').waitFor()
  await page.getByText(/^idb find cities .*centerSphere/).waitFor()
  await page.locator('.map .area').waitFor()
  await browser.look(page, 'map-area')
})

test('cities are found, with help for the fields, and drawn on a map', async () => {
  const page = await browser.open(cluster.url() + '#/data')
  await page.getByRole('link', { name: /^cities/ }).click()
  await page.getByText('50 documents').waitFor()
  const editor = page.getByRole('textbox', { name: 'Query' })
  await editor.click()
  await page.keyboard.type('{coun')
  await page.getByRole('option', { name: /^country/ }).click()
  await page.keyboard.type('"IS"')
  await page.keyboard.press('Control+Enter')
  await page.getByRole('cell', { name: 'IS/00001' }).waitFor()
  await page.getByText('An index on country would avoid the collection scan').waitFor()
  await browser.look(page, 'query')
  await page.getByRole('button', { name: 'Explain' }).click()
  await page.getByText('Collection scan', { exact: true }).first().waitFor()
  await page.getByRole('button', { name: 'Map' }).click()
  await page.getByRole('img', { name: /^Map with \d+ documents/ }).waitFor()
  await browser.look(page, 'map')
  await page.getByRole('button', { name: 'JSON', exact: true }).click()
  await page.getByText('"coordinates"').first().waitFor()

  await page.getByRole('button', { name: 'Create index' }).click()
  await page.getByRole('dialog').getByText('idb index create cities country').waitFor()
  await page.getByRole('dialog').getByRole('button', { name: 'Create index' }).click()
  await page.getByText('The index is building').waitFor()
  await page.getByRole('button', { name: 'Indexes' }).click()
  await page.getByRole('row', { name: /country_1.*ready/ }).waitFor()
  await browser.look(page, 'indexes')
  await page.getByRole('button', { name: 'Fields' }).click()
  await page.getByRole('cell', { name: 'location.coordinates' }).waitFor()
  await page.close()
})

async function exported(page, format) {
  const download = page.waitForEvent('download')
  await page.getByRole('button', { name: `Export as ${format}` }).click()
  return readFileSync(await (await download).path(), 'utf8')
}

test('a pipeline starts from the filter, and its results are exported', async () => {
  const page = await browser.open(cluster.url() + '#/data/cities?q=' + encodeURIComponent('{country: "IS"}'))
  await page.getByRole('button', { name: 'Pipeline' }).click()
  const editor = page.getByRole('textbox', { name: 'Query' })
  await editor.getByText('$match').click()
  assert.match(await editor.innerText(), /\{\$match: \{country: "IS"\}\}/)
  await page.keyboard.press('Control+End')
  await page.keyboard.press('ArrowLeft')
  await page.keyboard.insertText("  {$sortByCount: '$country'},\n")
  await page.getByRole('button', { name: 'Run' }).click()
  await page.getByText('1 result').waitFor()
  await page.getByRole('button', { name: 'Explain' }).click()
  await browser.look(page, 'pipeline')
  const count = Number(await cluster.idb('count', 'cities', '{"country":"IS"}'))
  assert.equal(await exported(page, 'JSON'), `{"_id": "IS", "count": ${count}}\n`)
  await page.getByRole('button', { name: 'Filter', exact: true }).click()
  await until('the filter is back', async () => (await editor.innerText()).trim() === '{country: "IS"}')
  await page.close()
})

test('exports keep numbers exact, and CSV has no formulas', async () => {
  await cluster.idb('put', 'sheet', 'a', '{"=name":"=1+1","large":9007199254740993,"n":-5,"text":"say \\"é\\",\\nbye"}')
  await cluster.idb('put', 'sheet', 'b', '{"=name":" @SUM(A1)","n":"-5","text":{"a":[1.0]},"constructor":"\\t+1"}')
  await cluster.idb('put', 'sheet', 'c', '{"n":{"$numberDecimal":"-1.10"},"text":{"$oid":"650000000000000000000001"}}')
  const page = await browser.open(cluster.url() + '#/data/sheet')
  assert.equal(await exported(page, 'CSV'), '\uFEFF' + [
    `"_id","'=name","large","n","text","constructor"`,
    `"a","'=1+1",9007199254740993,-5,"say ""é"",\nbye",`,
    `"b","' @SUM(A1)",,"'-5","{""a"": [1.0]}","'\t+1"`,
    `"c",,,-1.10,"650000000000000000000001",`,
  ].join('\r\n') + '\r\n')
  const file = join(cluster.dir, 'sheet.ndjson')
  writeFileSync(file, await exported(page, 'JSON'))
  await cluster.idb('import', 'sheet2', file)
  const contents = (collection) => cluster.idb('find', collection, '--fields', '-_createdAt,-_updatedAt')
  assert.equal(await contents('sheet2'), await contents('sheet'))
  await page.close()
})

test('a document is edited; a conflict shows both sides; an old version is restored', async () => {
  await cluster.idb('put', 'users', 'ada', '{"name":"Ada","large":9007199254740993,"html":"<img src=x onerror=alert(1)>"}')
  const page = await browser.open(cluster.url() + '#/data/users')
  page.on('dialog', () => browser.faults.push('a document has become markup'))
  await page.getByRole('button', { name: 'ada', exact: true }).click()
  const editor = page.getByRole('textbox', { name: 'The document' })
  const type = async (text) => {
    await editor.click()
    await page.keyboard.press('Control+A')
    await page.keyboard.insertText(text)
  }
  await editor.getByText('9007199254740993').waitFor() // JavaScript would round it
  await type('{"name": "Ada Lovelace", "large": 9007199254740993}')
  await page.getByRole('button', { name: 'Save' }).click()
  await page.getByText('Saved as version 2.').waitFor()

  await cluster.idb('put', 'users', 'ada', '{"name":"Countess"}') // somebody else
  await type('{"name": "Ada King", "large": 9007199254740993}')
  await page.getByRole('button', { name: 'Save' }).click()
  await heading(page, 'This document changed while you were editing it')
  await page.getByText('"Countess"').waitFor()
  await browser.look(page, 'conflict')
  await page.getByRole('button', { name: 'Overwrite with mine' }).click()
  await page.getByText('Saved as version 4.').waitFor()

  await page.getByRole('button', { name: 'History' }).click()
  const slider = page.getByRole('slider', { name: 'Version' })
  await slider.focus()
  await slider.press('Home')
  await page.getByText('This is the oldest retained version').waitFor()
  await browser.look(page, 'history')
  await page.getByRole('button', { name: 'Restore this version' }).click()
  await page.getByRole('dialog', { name: 'Restore version 1' }).getByRole('button', { name: 'Restore' }).click()
  await until('version 1 is back', async () => JSON.parse(await cluster.idb('get', 'users', 'ada')).name === 'Ada')
  assert.equal(JSON.parse(await cluster.idb('get', 'users', 'ada'))._version, 5)
  await page.close()
})

test('who waits for whom is seen, and the one in the way is aborted', async () => {
  await cluster.idb('put', 'accounts', 'ada', '{"balance":1}')
  const first = cluster.hold('accounts', 'ada')
  await first.locked
  const second = cluster.hold('accounts', 'ada')
  try {
    const page = await browser.open(cluster.url() + '#/queries')
    await page.getByText('Blocks 1 operation').waitFor()
    await page.getByText(/^waiting .* for accounts\/ada/).waitFor()
    await page.getByText(/by idb-go at 127\.0\.0\.1:/).first().waitFor()
    await page.getByRole('button', { name: 'Locks' }).first().click()
    await page.getByText('exclusive lock').waitFor()
    await browser.look(page, 'waits')
    await page.getByRole('button', { name: 'Abort' }).first().click()
    await page.getByRole('dialog').getByText('idb txn abort').waitFor()
    await page.getByRole('dialog').getByRole('button', { name: 'Abort' }).click()
    await second.locked
    await page.close()
  } finally {
    first.end()
    second.end()
  }
})

test('a proposed index is created, and the mode is changed', async () => {
  await cluster.idb('find', 'cities', '{"name":"Nowhere"}')
  const page = await browser.open(cluster.url() + '#/data/cities')
  await page.getByRole('button', { name: 'Indexes' }).click()
  const proposal = page.getByRole('row', { name: /find \{"name":\?\}/ })
  await proposal.waitFor()
  await browser.look(page, 'index advice')
  await proposal.getByRole('button', { name: 'Create' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Create' }).click()
  await page.getByRole('row', { name: /name_1.*ready/ }).waitFor()
  await page.getByRole('button', { name: 'Change mode' }).click()
  await page.getByRole('dialog').getByLabel('Mode').selectOption('off')
  await page.getByRole('dialog').getByRole('button', { name: 'Change mode' }).click()
  await page.getByText('Mode: off').waitFor()
  await page.close()
  await cluster.idb('index', 'drop', 'cities', 'name_1')
})
test('jobs are listed, and an index build is canceled', async () => {
  const page = await browser.open(cluster.url() + '#/jobs')
  await page.getByText('No jobs are running').waitFor()
  await cluster.idb('collection', 'create', 'visits')
  await cluster.idb('index', 'create', 'visits', 'at', '--ttl', '1h')
  const ttl = page.getByRole('row', { name: /^ttl-\d+ .*visits/ })
  await ttl.getByRole('button', { name: 'Cancel job' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Cancel job' }).click()
  await page.getByRole('alert').getByText('idb index drop').waitFor()
  await page.keyboard.press('Escape')
  await browser.look(page, 'jobs')
  await cluster.idb('index', 'create', 'cities', 'name,_id', '--name', 'slow', '--unique')
  const build = page.getByRole('row', { name: /^index-\d+ .*slow/ })
  await build.getByRole('button', { name: 'Cancel job' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Cancel job' }).click()
  await page.getByRole('status').getByText('was dropped').waitFor()
  assert.doesNotMatch(await cluster.idb('index', 'list', 'cities'), /slow/)
  await cluster.idb('index', 'drop', 'visits', 'at_1')
  await page.close()
})

// act presses a button, fills in the dialog that it opens, and confirms.
async function act(within, label, fields = {}) {
  await within.getByRole('button', { name: label, exact: true }).click()
  const dialog = (within.page?.() ?? within).getByRole('dialog')
  for (const [name, value] of Object.entries(fields)) await dialog.getByLabel(name).fill(value)
  await dialog.getByRole('button', { name: label, exact: true }).click()
  await dialog.waitFor({ state: 'hidden' })
}

test('a schema is inferred, checked and set, with a reference', async () => {
  await cluster.idb('put', 'teams', 'red', '{}')
  await cluster.idb('put', 'members', 'ada', '{"name":"Ada","age":36,"team":"red"}')
  const page = await browser.open(cluster.url() + '#/data/members/schema')
  await page.getByRole('button', { name: 'Infer' }).click()
  await page.getByText('Proposed from 1 document').waitFor()
  await page.getByRole('button', { name: 'Show types' }).click()
  await page.getByText('type Members struct').waitFor()
  await cluster.idb('put', 'members', 'bob', '{"name":"<b>Bob</b>","age":"old","team":"red"}')
  await page.getByRole('button', { name: 'Check' }).click()
  await page.getByText('1 document violates this schema').waitFor()
  await page.getByRole('row', { name: /^bob age .*"old"$/ }).first().waitFor()
  await act(page, 'Set schema')
  await page.getByText('Version 1 is set').waitFor()
  await assert.rejects(cluster.idb('put', 'members', 'eve', '{"name":1}'), /name/)
  await act(page, 'Add reference', { Field: 'team', 'Target collection': 'teams' })
  await page.getByRole('row', { name: 'team teams restrict valid' }).waitFor()
  await browser.look(page, 'schema')
  await act(page, 'Remove')
  await page.getByText('This collection has no schema').waitFor()
  await page.close()
})

test('a migration is rehearsed on a branch, and undone', async () => {
  const page = await browser.open(cluster.url() + '#/migrations')
  await act(page, 'New branch', { Name: 'trial', Collections: 'members' })
  await page.getByRole('combobox', { name: /^On/ }).selectOption('trial')
  const file = (text) => ({ name: '1_rank.yaml', mimeType: 'text/yaml', buffer: Buffer.from(text) })
  await page.getByLabel('Files').setInputFiles(file('steps:\n  - updat: {}'))
  await page.getByRole('alert').getByText('1_rank.yaml:2:').waitFor()
  await page.getByLabel('Files').setInputFiles(file('steps:\n  - update: {collection: members, update: {$inc: {rank: 1}}}'))
  await page.getByRole('button', { name: 'Plan' }).click()
  await page.getByText('2 matched, 2 would change').waitFor()
  await act(page, 'Apply')
  await page.getByRole('row', { name: /^1_rank applied/ }).waitFor()
  await page.getByRole('button', { name: 'Compare' }).click()
  await page.getByRole('row', { name: /document bob changed rank: 1/ }).waitFor()
  await browser.look(page, 'migrations')
  await act(page, 'Undo')
  await page.getByRole('button', { name: 'Compare' }).click()
  await page.getByText('No differences.').waitFor()
  await act(page, 'Drop')
  await page.getByText('No branches').waitFor()
  await page.close()
})

test('a collection is reverted, renamed, dropped and undropped', async () => {
  const before = new Date(Math.ceil(Date.now() / 1000 + 0.1) * 1000) // the input has whole seconds
  await until('that second has passed', () => Date.now() > +before + 100)
  await cluster.idb('delete', 'members', 'bob')
  const page = await browser.open(cluster.url() + '#/data/members/changes')
  const local = new Date(before - 60000 * before.getTimezoneOffset()).toISOString().slice(0, 19)
  await page.getByLabel('As of').fill(local.replace(/:00$/, ''))
  await page.getByRole('button', { name: 'Compare' }).click()
  await page.getByRole('row', { name: /document bob removed.*<b>Bob<\/b>/ }).waitFor()
  await act(page, 'Revert')
  await page.getByText('1 reinserted').waitFor()
  await act(page, 'Rename', { 'New name': 'people' })
  await heading(page, 'people')
  await act(page, 'Drop')
  await act(page.getByRole('row', { name: /^people/ }), 'Undrop')
  await page.getByRole('button', { name: 'bob', exact: true }).waitFor()
  await page.close()
})

test('a node dies and returns', async () => {
  const page = await browser.open(cluster.url())
  await cluster.kill(3)
  await heading(page, /^Node n3 .* is not responding/)
  await page.getByText('idb cluster replace n3 --with NODE').waitFor()
  await page.getByRole('row', { name: /^n3 down/ }).waitFor()
  await browser.look(page, 'down')
  await cluster.start(3)
  await heading(page, 'The cluster is healthy')
  await page.close()
})

test('with a majority down, every page starts with the outage', async () => {
  await Promise.all([2, 3].map((i) => cluster.kill(i)))
  try {
    const page = await browser.open(cluster.url())
    await heading(page, 'Outage: no documents can be read or written')
    assert.match(await page.getByRole('main').innerText(), /^Outage/)
    await page.getByText('so there is no quorum').first().waitFor()
    await browser.look(page, 'outage-overview')
    for (const name of ['Data', 'Queries', 'Jobs', 'Backups', 'Security', 'Settings']) {
      await page.getByRole('navigation').getByRole('link', { name }).click()
      await page.getByRole('heading', { name, level: 1 }).waitFor()
      assert.match(await page.getByRole('main').innerText(), /^Outage\. No documents can be read or written/)
      await browser.look(page, 'outage-' + name.toLowerCase())
    }
    await page.close()
  } finally {
    await Promise.all([2, 3].map((i) => cluster.start(i)))
    await cluster.idb('cluster', 'status', '--check', '--wait', '60s')
  }
})

test('a node that stalls is named, with the cause', async () => {
  const page = await browser.open(cluster.url())
  const stalls = setInterval(() => cluster.stall(2, 400), 600)
  try {
    // The page asks every two seconds, and some of the questions meet no stall.
    await heading(page, 'Node n2 is slow', 90000)
    await page.getByText('its process or network is stalling').waitFor()
    await browser.look(page, 'slow')
    // Between its stalls the node is ready, now and then.
    await page.getByRole('row', { name: /^n2 slow/ }).waitFor({ timeout: 60000 })
    assert.equal(await page.getByText('idb cluster drain n2').count(), 0) // no node could take its replicas
    await page.getByRole('row', { name: /^n2/ }).getByRole('button', { name: 'Drain' }).click()
    await page.getByRole('dialog').getByText('No other node can take its replicas').waitFor()
  } finally {
    clearInterval(stalls)
  }
  await page.close()
})

test('a node is added', async () => {
  const page = await browser.open(cluster.url())
  await cluster.start(4, '--join', `127.0.0.1:${cluster.port}`)
  await page.getByRole('row', { name: /^n4 waiting to join/ }).getByRole('button', { name: 'Add' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Add' }).click()
  await page.getByRole('row', { name: /^n4 ready/ }).waitFor({ timeout: 60000 })
  await page.close()
})

test('the other pages, and the documentation', async () => {
  const page = await browser.open(cluster.url() + '#/queries')
  await page.getByRole('button', { name: 'find cities' }).first().waitFor()
  await browser.look(page, 'queries')
  await page.goto(cluster.url() + '#/security')
  await page.getByText('Authentication is disabled').waitFor()
  await browser.look(page, 'security')
  assert.deepEqual(await page.getByRole('navigation').getByRole('link').allInnerTexts(), ['Overview', 'Data', 'Queries', 'Clients', 'Insights', 'Migrations', 'Jobs', 'Links', 'Plugins', 'Backups', 'Security', 'Settings', 'Docs'])
  await page.getByRole('link', { name: 'Backups' }).click()
  await page.getByText('No backups are scheduled').waitFor()
  await browser.look(page, 'backups-none')
  await page.getByRole('button', { name: 'Schedule' }).click()
  await page.getByRole('dialog').getByLabel('Destination').fill(join(cluster.dir, 'backups'))
  await page.getByRole('dialog').getByRole('button', { name: 'Schedule' }).click()
  await heading(page, 'Point-in-time restore')
  await browser.look(page, 'backups')
  await page.getByRole('button', { name: 'Stop' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Stop' }).click()
  await page.getByText('No backups are scheduled').waitFor()
  await page.getByRole('link', { name: 'Settings', exact: true }).click()
  await page.getByText('Leader placement').waitFor()
  await browser.look(page, 'settings')
  await page.goto(cluster.url() + 'docs/')
  await browser.look(page, 'docs')
  await page.getByRole('searchbox').fill('restore collection')
  await page.keyboard.press('Enter')
  await page.getByRole('link', { name: 'Restore one collection' }).first().click()
  await heading(page, 'Restore one collection')
  await browser.look(page, 'docs-page')
  await page.close()
})

test('the manual forwards old addresses, and remembers the language of its samples', async () => {
  const page = await browser.open(cluster.url() + 'docs/ttl')
  await page.waitForURL('**/docs/collections#ttl-indexes')
  await page.goto(cluster.url() + 'docs/operations#a-lost-disk')
  await page.waitForURL('**/docs/disaster-recovery#replace-a-lost-disk')

  await page.goto(cluster.url() + 'docs/transactions')
  const sample = page.locator('.tabs').first()
  assert.deepEqual(await sample.getByRole('tab').allInnerTexts(), ['TypeScript', 'Python', 'Go', 'CLI'])
  assert.match(await sample.getByRole('tabpanel').innerText(), /await db\.transaction/)
  await sample.getByRole('tab', { name: 'Python' }).click()
  await page.keyboard.press('ArrowRight')
  assert.match(await sample.getByRole('tabpanel').innerText(), /db\.Transact\(/)
  await browser.look(page, 'docs-tabs')
  await page.goto(cluster.url() + 'docs/indexes')
  assert.equal(await sample.getByRole('tab', { selected: true }).innerText(), 'Go')
  await page.close()
})

// answer has a page hear something else than the cluster says.
const answer = (page, operation, change) =>
  page.route('**/ui/api/' + operation, async (route) => {
    const r = await route.fetch()
    return route.fulfill({ response: r, json: { ok: change((await r.json()).ok) } })
  })

test('a hundred nodes, and ten thousand collections, stay usable', async () => {
  const page = await browser.open('about:blank')
  await answer(page, 'status', (s) => {
    const [like] = s.nodes
    s.nodes = Array.from({ length: 100 }, (_, i) => ({ ...like, id: `node-${i}`, zone: `z${i % 3}`, state: i === 77 ? 'down' : 'ready', reason: '' }))
    s.groups = Array.from({ length: 301 }, (_, g) => ({
      ...s.groups[0], id: g, name: g ? `g${g}` : 'placement', leader: `node-${g % 100}`,
      replicas: [0, 1, 2].map((r) => ({ node: `node-${(g + r) % 100}`, state: r ? 'follower' : 'leader', applied: 1, lag: 0 })),
    }))
    return s
  })
  const collections = Array.from({ length: 10000 }, (_, i) => ({ name: `shop.${i}` }))
  await page.route('**/v1/collections', (route) => route.fulfill({ json: { collections } }))
  await page.route('**/v1/collections/*', (route) => route.fulfill({ json: {} }))
  await page.goto(cluster.url())
  await page.getByRole('row', { name: /^node-99 ready/ }).waitFor()
  await page.getByRole('searchbox', { name: 'Filter nodes' }).fill('down')
  await page.getByRole('row', { name: /^node-77 down/ }).waitFor()
  await browser.look(page, 'hundred')
  await page.goto(cluster.url() + '#/data')
  await page.getByText('9,800 more').waitFor()
  await page.getByRole('searchbox', { name: 'Filter collections' }).fill('9999')
  await page.getByRole('list', { name: 'Database shop' }).getByRole('link', { name: '9999' }).waitFor()
  await browser.look(page, 'thousands')
  await page.close()
})

// count tells how often pages have asked for something. hold keeps the next answer back.
async function count(page, operation) {
  const asked = { times: 0, hold: null }
  await page.route(operation.startsWith('/') ? '**' + operation : '**/ui/api/' + operation, async (route) => {
    asked.times++
    await asked.hold
    return route.continue().catch(() => {}) // the page may have gone
  })
  return asked
}

test('a page that was left asks for nothing any more', async () => {
  const page = await browser.open('about:blank')
  const work = await count(page, 'work')
  let answered
  work.hold = new Promise((r) => (answered = r))
  await page.goto(cluster.url() + '#/queries')
  await until('the page asks', () => work.times === 1)
  await page.getByRole('link', { name: 'Overview' }).click()
  await heading(page, 'Nodes')
  answered()
  for (let i = 0; i < 3; i++) await page.waitForResponse('**/ui/api/status') // as often as work would be asked for
  assert.equal(work.times, 1)
  await page.close()
})

test('keys that are held down save a document once', async () => {
  await cluster.idb('put', 'once', 'a', '{}')
  const page = await browser.open(cluster.url() + '#/data/once?doc=:new')
  const write = await count(page, '/v1/collections/once/documents')
  let answered
  write.hold = new Promise((r) => (answered = r))
  await page.getByRole('textbox', { name: 'The document' }).click()
  for (let i = 0; i < 3; i++) await page.keyboard.press('Control+Enter')
  answered()
  await page.getByText('2 documents').first().waitFor()
  assert.equal(write.times, 1)
  await page.close()
})

test('what is changed begins as it is', async () => {
  const page = await browser.open('about:blank')
  await answer(page, 'access', (a) => ({ ...a, users: [{ name: 'ada', roles: ['admin', 'reader'] }, { name: 'bob', roles: ['reader'] }] }))
  await answer(page, 'status', (s) => ({
    ...s, settings: { ...s.settings, ExplicitCollections: true }, leaders: 'auto',
    copies: { destination: '/copies', every: 900, full: 0, keep: 0, encrypted: true, last: 0, failedAt: 0, failure: '' },
  }))
  await page.goto(cluster.url() + '#/security')
  const says = async (button, command) => {
    await button.click()
    await page.getByRole('dialog').getByText(command, { exact: true }).waitFor()
    await page.getByRole('dialog').getByRole('button', { name: 'Cancel' }).click()
  }
  await says(page.getByRole('row', { name: /^ada/ }).getByRole('button', { name: 'Roles' }), 'idb user roles ada admin reader')
  await says(page.getByRole('row', { name: /^bob/ }).getByRole('button', { name: 'Roles' }), 'idb user roles bob reader')
  await page.getByRole('link', { name: 'Backups' }).click()
  await says(page.getByRole('button', { name: 'Change' }), 'idb backup schedule /copies --every 15m --key-file KEY')
  await page.getByRole('link', { name: 'Settings', exact: true }).click()
  await page.getByText('Leader placement').waitFor()
  await says(page.getByRole('button', { name: 'Change' }), 'idb cluster settings --explicit-collections=true')
  await page.getByText('automatic, near the clients').waitFor()
  await page.close()
})

test('lists may have rows alike', async () => {
  const page = await browser.open('about:blank')
  const line = { at: '2026-01-01T00:00:00Z', kind: 'admin', outcome: 'done' }
  await answer(page, 'audit', () => ({ more: false, records: [{ ...line, chain: 'g1', n: 11, action: 'first' }, { ...line, chain: 'g11', n: 1, action: 'second' }] }))
  await answer(page, 'status', (s) => ({ ...s, jobs: [1, 2].map((done) => ({ what: 'Retaining history for a long read by idb', done, of: 0, unit: 'bytes', left: 0 })) }))
  await page.goto(cluster.url() + '#/security')
  for (const action of ['first', 'second']) await page.getByRole('cell', { name: action }).waitFor()
  await page.goto(cluster.url() + '#/queries')
  await until('both reads are listed', async () => (await page.getByText('a long read by idb').count()) === 2)
  await page.close()
})

test('a node without its data takes its own place', async () => {
  const page = await browser.open('about:blank')
  await answer(page, 'status', (s) => ({ ...s, waiting: ['n1'] }))
  await page.goto(cluster.url())
  await page.getByRole('row', { name: /^n1 waiting/ }).getByRole('button', { name: 'Replace' }).click()
  await page.getByRole('dialog').getByText('idb cluster replace n1', { exact: true }).waitFor()
  assert.equal(await page.getByRole('row', { name: /^n1 ready/ }).getByRole('button').count(), 0)
  await page.close()
})

test('a long history is shown down to its first version', async () => {
  for (let v = 0; v < 205; v++) {
    const r = await fetch(cluster.url() + 'ui/api/write', {
      method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify({ collection: 'long', id: 'a', text: `{"n":${v + 1}}`, ifVersion: v }),
    })
    assert.ok(r.ok)
  }
  const page = await browser.open(cluster.url() + '#/data/long?doc=a')
  await page.getByRole('button', { name: 'History' }).click()
  const slider = page.getByRole('slider', { name: 'Version' })
  await slider.press('Home')
  await page.getByText('Changes since version 5').waitFor()
  await slider.press('Home')
  await page.getByText('This is the oldest retained version').waitFor()
  await page.getByText('Version 1', { exact: true }).waitFor()
  await page.close()
})

test('more documents are those of the query that was asked', async () => {
  const text = Array.from({ length: 60 }, (_, i) => `{"_id":"${i}"}`).join('\n')
  await fetch(cluster.url() + 'ui/api/import', { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify({ collection: 'many', text }) })
  const page = await browser.open(cluster.url() + '#/data/many')
  await page.getByText('50 documents, more available').waitFor()
  await page.getByRole('textbox', { name: 'Query' }).click()
  await page.keyboard.insertText('{"no": 1}')
  await page.getByRole('button', { name: 'Show more' }).click()
  await page.getByText('60 documents', { exact: false }).first().waitFor()
  await page.close()
})

test('a collection that is made again is counted again', async () => {
  await cluster.idb('put', 'again', 'a', '{}')
  const page = await browser.open(cluster.url() + '#/data/again')
  await page.getByText('1 document,').waitFor()
  await page.getByRole('button', { name: 'Drop' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Drop' }).click()
  await page.getByText('Choose a collection').waitFor()
  await page.getByRole('button', { name: 'New' }).click()
  await page.getByRole('dialog').getByLabel('Name').fill('again')
  await page.getByRole('dialog').getByRole('button', { name: 'New' }).click()
  await page.getByText('0 documents,').waitFor()
  await page.close()
})

test('a late refusal does not ask for a login again', async () => {
  const page = await browser.open('about:blank')
  let refused = false
  let seen
  const login = new Promise((resolve) => { seen = resolve })
  await page.route('**/ui/api/**', async (route) => {
    if (!refused && route.request().url().endsWith('/status')) {
      refused = true
      return route.fulfill({ status: 401, json: { error: { code: 1, name: 'not_logged_in', message: 'log in' } } })
    }
    await login // or another answer ends the wish for a login before it is seen
    return route.continue()
  })
  await page.goto(cluster.url())
  await heading(page, 'Log in')
  seen()
  await heading(page, 'Nodes')
  await page.close()
})

test('a document that was deleted while it was edited is written again', async () => {
  await cluster.idb('put', 'lost', 'a', '{}')
  const page = await browser.open(cluster.url() + '#/data/lost?doc=a')
  const editor = page.getByRole('textbox', { name: 'The document' })
  await editor.click()
  await page.keyboard.press('Control+A')
  await page.keyboard.insertText('{"mine": 1}')
  await cluster.idb('delete', 'lost', 'a')
  await page.getByRole('button', { name: 'Save' }).click()
  await page.getByText('This document was deleted while you were editing it').waitFor()
  await page.getByText(`idb put lost a '{"mine": 1}' --if-absent`).waitFor()
  await page.getByRole('button', { name: 'Save' }).click()
  await page.getByText('Saved as version 3.').waitFor()
  await page.close()
})

test('what people type becomes JSON', () => {
  // The shell's parser is tested against the same cases.
  const cases = JSON.parse(readFileSync(repository + 'cmd/internal/cli/testdata/relaxed.json', 'utf8'))
  for (const { typed, value } of cases) assert.deepEqual(JSON.parse(strict(typed)), value, typed)
})

test('random text keeps its meaning in a string and in a regular expression', () => {
  const parts = ['/', '\\', '"', "'", '[', ']', '{', '}', ',', ':', 'a', '1', '\n', 'new ', 'ISODate(', 'UUID(', ')']
  let seed = 1
  const random = (n) => (seed = (seed * 48271) % 2147483647) % n
  for (let i = 0; i < 5000; i++) {
    const text = Array.from({ length: random(9) }, () => parts[random(parts.length)]).join('')
    const values = [text, strict(text)]
    assert.deepEqual(JSON.parse(strict(`{a: ${JSON.stringify(values)}}`)).a, values)
    const pattern = 'x' + text.replaceAll('\n', '').replace(/[/[\\]/g, '\\$&')
    assert.equal(JSON.parse(strict(`[/${pattern}/]`))[0].$regularExpression.pattern, pattern)
  }
})

test('documents of the largest size can be shown and written', () => {
  const large = JSON.stringify({ text: 'x'.repeat(8 << 20), lines: '\n'.repeat(1 << 18), numbers: Array(1 << 20).fill(7) }, null, 2)
  assert.ok(fold(large) === large)
  assert.ok(strict(large) === large)
  assert.ok(strict(large.replace('"text"', 'text')) === large)
  assert.ok(tokens(large).map((t) => t.text).join('') === large)
  const short = { a: [1, '[{"', null], b: [[1, 2], []], c: [{ d: [] }], e: Array(40).fill(10) }
  const folded = fold(JSON.stringify(short, null, 2))
  assert.deepEqual(JSON.parse(folded), short)
  assert.match(folded, /"a": \[1, "\[\{\\"", null\],\n/)
  assert.match(folded, /\n {4}\[1, 2\],\n/)
})

test('who waits for many documents is one that waits, and is listed once', () => {
  const wait = (id, on, document) => ({ id, for: on, micros: 1, group: 'g1', collection: 'c', document })
  const all = []
  for (let t = 1; t < 12; t++) for (let d = 0; d < 16; d++) for (const on of [t - 1, t - 2]) if (on >= 0) all.push(wait(`t${t}`, `t${on}`, `d${d}`))
  const count = (behind) => behind.reduce((n, w) => n + 1 + count(w.behind), 0)
  const [first, ...rest] = trees([{ id: 't0', age: 5 }], all)
  assert.equal(rest.length, 0)
  assert.deepEqual(first.behind.map((w) => [w.id, w.more]), [['t1', 15], ['t2', 15]])
  assert.equal(count(first.behind), 21) // each transaction waits for two, but t1
  assert.equal(trees([], [wait('', 'a', 'x'), wait('', 'a', 'x')])[0].behind.length, 2) // single writes
  assert.deepEqual(trees([], [wait('a', 'b', 'x'), wait('b', 'a', 'y')]).map((r) => [r.id, count(r.behind)]), [['b', 2]]) // a ring
})

test('a command takes words that begin as flags do', () => {
  assert.equal(about('put', ['users', 'ada', '{}'], ['--if-absent']), "idb put users ada '{}' --if-absent")
  assert.equal(about('put', ['users', undefined, '{}'], ['--if-absent']), "idb put users '{}' --if-absent")
  assert.equal(about('delete', ['users', '-x'], ['--if-version', '3']), 'idb delete --if-version 3 -- users -x')
})

test('times and spans are told from others', () => {
  assert.match(moment(Date.UTC(2001, 5, 5)), /2001/)
  assert.doesNotMatch(moment(Date.now()), new RegExp(new Date().getFullYear()))
  assert.equal(duration(new Num('18446744073709551615')), 'ever')
})

test('a file that is too large for a page is refused with the reason', async () => {
  await cluster.idb('put', 'large', 'a', '{}')
  const file = join(cluster.dir, 'large.json')
  writeFileSync(file, '[' + Array(70).fill(`{"text":"${'x'.repeat(1 << 20)}"}`).join() + ']')
  const page = await browser.open(cluster.url() + '#/data/large')
  await page.getByRole('button', { name: 'Import' }).click()
  const dialog = page.getByRole('dialog', { name: 'Import into large' })
  await dialog.getByLabel('JSON file').setInputFiles(file)
  await dialog.getByRole('button', { name: 'Import' }).click()
  await dialog.getByText('larger than 64 MiB').waitFor()
  await page.close()
})

test('an import that is cancelled ends', async () => {
  await cluster.idb('put', 'halted', 'a', '{}')
  const file = join(cluster.dir, 'halted.ndjson')
  writeFileSync(file, `{"text":"${'x'.repeat(1 << 20)}"}\n`.repeat(4))
  const page = await browser.open(cluster.url() + '#/data/halted')
  const sent = await count(page, 'import')
  let answered
  sent.hold = new Promise((r) => (answered = r))
  await page.getByRole('button', { name: 'Import' }).click()
  const dialog = page.getByRole('dialog', { name: 'Import into halted' })
  await dialog.getByLabel('JSON file').setInputFiles(file)
  await dialog.getByRole('button', { name: 'Import' }).click()
  await until('a part is sent', () => sent.times === 1)
  await dialog.getByRole('button', { name: 'Cancel' }).click()
  answered()
  await page.getByText('2 documents').first().waitFor()
  assert.equal(sent.times, 1)
  await page.close()
})

test('a user logs in, and has no more rights than elsewhere', async () => {
  await cluster.idb('put', 'users', 'ada', '{"name":"Ada"}')
  const page = await browser.open(cluster.url() + '#/security')
  const make = async (name, role) => {
    await page.getByRole('button', { name: 'New user' }).click()
    const dialog = page.getByRole('dialog', { name: 'New user' })
    await dialog.getByLabel('Name').fill(name)
    await dialog.getByLabel('Password').fill('a long password')
    await dialog.getByLabel('Roles').fill(role)
    await dialog.getByText(`idb user create ${name} --role ${role}`).waitFor()
    await dialog.getByRole('button', { name: 'New user' }).click()
  }
  const login = async (name, password) => {
    await heading(page, 'Log in')
    await page.getByLabel('User').fill(name)
    await page.getByLabel('Password').fill(password)
    await page.getByRole('button', { name: 'Log in' }).click()
  }
  await make('ada', 'admin')
  await login('ada', 'wrong')
  await page.getByRole('alert').waitFor()
  await browser.look(page, 'login')
  await login('ada', 'a long password')
  await page.getByRole('link', { name: 'Overview' }).click()
  await page.getByText(`mongodb://ada@127.0.0.1:${cluster.port + 3}/`).waitFor()
  await page.getByRole('link', { name: 'Security' }).click()
  await make('bob', 'reader')
  await page.getByRole('row', { name: /^bob reader/ }).waitFor()
  await page.getByPlaceholder('name').fill('bob')
  await page.getByLabel('Operation').fill('write')
  await page.getByLabel('Resource').fill('cities')
  await page.getByRole('button', { name: 'Check' }).click()
  await page.getByText('no: this requires the write permission on cities').waitFor()
  await page.getByRole('button', { name: 'Show', exact: true }).click()
  await page.getByRole('row', { name: /ada .*create user/ }).first().waitFor()
  await browser.look(page, 'security-users')
  await page.getByRole('button', { name: 'Log out' }).click()
  await login('bob', 'a long password')
  await page.getByRole('row', { name: /^bob reader/ }).waitFor()
  assert.equal(await page.getByRole('row', { name: /^ada/ }).count(), 0, 'who may not administer users sees only himself')
  await page.goto(cluster.url() + '#/data/users?doc=ada')
  await page.getByRole('textbox', { name: 'The document' }).click()
  await page.keyboard.press('Control+A')
  await page.keyboard.insertText('{"name": "Bob was here"}')
  await page.getByRole('button', { name: 'Save' }).click()
  await page.getByText('user bob lacks the write permission on users').waitFor()
  await page.close()
})

test('a user logs in at an identity provider', async (t) => {
  const issuer = await startProvider(t, { redirects: [cluster.url(2) + 'login/oidc/corp/callback'] })
  cluster.logIn('ada', 'a long password')
  await cluster.idb('provider', 'set', 'corp', '--issuer', issuer, '--audience', 'idb', '--client-id', 'idb', '--groups', 'realm_access.roles', '--role', 'staff=reader')
  await until('node 2 knows the provider', async () => (await (await fetch(cluster.url(2) + 'whoami')).json()).providers)
  await browser.context.clearCookies()
  const page = await browser.open(cluster.url(2) + '#/data/users?doc=ada')
  await page.getByRole('button', { name: 'Continue with corp' }).click()
  await signIn(page, 'grace')
  await page.getByText('corp:grace').waitFor()
  await page.getByRole('textbox', { name: 'The document' }).getByText('Ada').first().waitFor()
  assert.equal(page.url(), cluster.url(2) + '#/data/users?doc=ada')
  await page.getByRole('dialog', { name: 'Document ada' }).getByRole('button', { name: 'Close' }).click()
  await page.getByRole('button', { name: 'Log out' }).click()
  await page.getByRole('button', { name: 'Continue with corp' }).waitFor()
  await page.close()
})

test('no page complained, and none asked anybody else', () => assert.deepEqual(browser.faults, []))
