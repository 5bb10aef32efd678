// The question box, on a node whose language model is a scripted endpoint.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { Browser } from './browser.js'
import { Cluster } from './cluster.js'

test('a question is answered with a pipeline, its cost and its results', async (t) => {
  const prompts = []
  let pipeline = [{ $match: { status: 'open' } }, { $project: { total: 1, note: 1 } }]
  const model = createServer(async (request, response) => {
    prompts.push(await text(request))
    response.end(JSON.stringify({ choices: [{ message: { content: JSON.stringify({ collection: 'orders', pipeline }) } }] }))
  }).listen(0, '127.0.0.1')
  await once(model, 'listening')
  const cluster = new Cluster()
  const browser = new Browser()
  t.after(() => Promise.all([browser.end(), cluster.end(), model.close()]))
  await Promise.all([browser.start(), cluster.start(1, '--ask-url', `http://127.0.0.1:${model.address().port}/v1`)])
  await cluster.idb('cluster', 'init', '--nodes', `127.0.0.1:${cluster.port}`, '--shards', '1', '--replicas', '1')
  await cluster.idb('put', 'orders', 'o1', '{"status": "open", "total": 987654, "note": "<b>fragile</b>"}')

  const page = await browser.open(cluster.url() + '#/data/orders/ask')
  const send = () => page.getByRole('textbox', { name: 'Question' }).press('Enter')
  await page.getByRole('textbox', { name: 'Question' }).fill('Which orders are open?')
  await send()
  await page.getByRole('cell', { name: '<b>fragile</b>' }).waitFor()
  await page.getByText(/Estimated cost: \d/).waitFor()
  assert.doesNotMatch(prompts[0], /987654/)
  await browser.look(page, 'ask')

  pipeline = [{ $out: 'copy' }]
  await page.getByRole('checkbox').check()
  await send()
  await page.getByRole('alert').getByText('must be read-only').waitFor()
  assert.match(prompts[1], /987654/)
  assert.deepEqual(browser.faults, [])
})
