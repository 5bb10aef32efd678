// The Plugins page, with a registry in a folder.
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { Browser } from './browser.js'
import { Cluster } from './cluster.js'

test('the catalog shows text as text, and capabilities before it installs', async (t) => {
  const cluster = new Cluster()
  const browser = new Browser()
  t.after(() => Promise.all([browser.end(), cluster.end()]))
  await Promise.all([cluster.start(1), browser.start()])
  await cluster.idb('cluster', 'init', '--nodes', `127.0.0.1:${cluster.port}`)
  const [project, registry, key] = ['hello', 'registry', 'team'].map((name) => join(cluster.dir, name))
  const signed = (...args) => cluster.idb(...args, '--key', `${key}.key`)
  const markup = '<img src=x onerror=alert(1)><b>bold</b>'
  async function publish(changes) {
    const file = join(project, 'plugin.json')
    writeFileSync(file, JSON.stringify({ ...JSON.parse(readFileSync(file)), ...changes }))
    await signed('plugin', 'publish', project, registry)
    await signed('registry', 'build', registry)
  }
  await cluster.idb('plugin', 'new', project, '--lang', 'go')
  await cluster.idb('plugin', 'build', project)
  await cluster.idb('registry', 'keygen', key)
  await signed('registry', 'init', registry)
  await signed('registry', 'publisher', 'add', registry, 'acme', `${key}.pub`)
  const settings = [{ name: 'source', description: markup, required: true }]
  await publish({ version: '1.0.0', description: markup, settings, capabilities: { read: ['$source'] } })
  await cluster.idb('registry', 'add', 'team', registry, '--public-key', `${key}.pub`)

  const page = await browser.open(cluster.url() + '#/plugins')
  const dialog = page.getByRole('dialog')
  const installed = async () => JSON.parse(await cluster.idb('plugin', 'show', 'hello', '-o', 'json')).current
  async function grant(label, capabilities) {
    await dialog.getByLabel('Grant these capabilities').waitFor()
    assert.deepEqual(await dialog.getByRole('list', { name: 'Capabilities' }).getByRole('listitem').allInnerTexts(), capabilities)
    assert.ok(await dialog.getByRole('button', { name: label }).isDisabled())
    await dialog.getByLabel('Grant these capabilities').check()
    await browser.look(page, `plugins-${label}`)
    await dialog.getByRole('button', { name: label }).click()
    await page.getByRole('cell', { name: 'installed', exact: true }).waitFor()
  }
  await page.getByRole('cell', { name: markup }).waitFor()
  await page.getByRole('button', { name: 'Install' }).click()
  await dialog.getByText('the setting source is required').waitFor()
  await dialog.getByLabel(`source (required): ${markup}`).fill('posts')
  assert.equal(await page.locator('main img, main b').count(), 0)
  await grant('Install', ['read posts'])
  assert.deepEqual((await installed()).grant, { read: ['posts'] })

  await publish({ version: '1.1.0', capabilities: { read: ['$source'], write: ['counters'] } })
  await signed('registry', 'yank', registry, 'hello@1.0.0', '--advisory', markup)
  await page.reload()
  await page.getByText(`Yanked by team: ${markup}`).waitFor()
  await browser.look(page, 'plugins')
  await page.getByRole('button', { name: 'Upgrade' }).click()
  await grant('Upgrade', ['read posts', 'write counters\u00a0(new)'])
  assert.equal((await installed()).manifest.version, '1.1.0')

  await page.getByRole('button', { name: 'Remove' }).click()
  await dialog.getByRole('button', { name: 'Remove' }).click()
  await page.getByText('No plugins are installed.').waitFor()
  assert.deepEqual(browser.faults, [])
})
