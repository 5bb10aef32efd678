// The Links page, on two linked clusters.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { test } from 'node:test'
import { Browser } from './browser.js'
import { Cluster, idb, until } from './cluster.js'

test('a conflict shows both sides, and the losing one is kept', async (t) => {
  const cluster = new Cluster()
  const browser = new Browser()
  const dev = spawn(idb, ['dev', '--regions', 'eu,us', '--port', '30800', '--data', cluster.dir], { stdio: 'ignore' })
  cluster.nodes.dev = dev
  await browser.start()
  t.after(() => Promise.all([browser.end(), cluster.end()]))
  const eu = (...args) => cluster.idb(...args, '--addr', '127.0.0.1:30800')
  const us = (...args) => cluster.idb(...args, '--addr', '127.0.0.1:30900')

  await until('the links exist', async () => (await eu('link', 'list')).includes('streaming'), 60)
  await eu('link', 'pause', 'us')
  await us('link', 'pause', 'eu')
  await eu('put', 'posts', 'p1', '{"title":"<b>Hallo</b>"}')
  await us('put', 'posts', 'p1', '{"title":"Howdy"}')

  const page = await browser.open('http://127.0.0.1:30802/#/links')
  await page.getByRole('button', { name: 'Resume' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Resume' }).click()
  await page.getByText('<b>Hallo</b>').waitFor()
  await page.getByText('Howdy').waitFor()
  await browser.look(page, 'links')
  const { loser } = JSON.parse(await eu('conflict', 'list', '-o', 'json'))
  await page.getByRole('button', { name: `Keep ${loser.cluster}` }).click()
  await page.getByRole('dialog').getByRole('button', { name: `Keep ${loser.cluster}` }).click()
  await page.getByText('No conflicts.').waitFor()
  assert.equal(JSON.parse(await eu('get', 'posts', 'p1')).title, loser.value)
  assert.deepEqual(browser.faults, [])
})
