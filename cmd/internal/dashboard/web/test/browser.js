// Headless Chromium, which must ask nobody but the cluster.
import assert from 'node:assert/strict'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { chromium } from 'playwright-core'

const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8')
const shots = process.env.IDB_TEST_SHOTS // a folder for screenshots; none: they are not made

export class Browser {
  faults = [] // what pages complained of, and requests to others

  async start() {
    this.profile = mkdtempSync(join(tmpdir(), 'idb-chromium-'))
    const args = ['--headless', '--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update', '--disable-sync']
    if (process.getuid() === 0) args.push('--no-sandbox')
    this.context = await chromium.launchPersistentContext(this.profile, {
      executablePath: process.env.CHROMIUM ?? process.env.PATH.split(':').map((dir) => join(dir, 'chromium')).find(existsSync), args, viewport: { width: 1280, height: 860 }, bypassCSP: false,
    })
    this.context.setDefaultTimeout(30000)
    await this.context.route('**', (route) => {
      const host = new URL(route.request().url()).hostname
      if (host === '127.0.0.1' || host === 'localhost') return route.continue()
      this.faults.push('a request to ' + host)
      return route.abort()
    })
  }

  async open(url) {
    const page = await this.context.newPage()
    page.on('pageerror', (e) => this.faults.push(String(e.stack ?? e)))
    page.on('console', (m) => {
      // Refusals that a test asks for are no faults of the page.
      if (m.type() === 'error' && !/Failed to load resource/.test(m.text())) this.faults.push(m.text())
    })
    await page.goto(url)
    return page
  }

  // look checks a page for people with other senses, and with other screens, in light and dark.
  async look(page, name) {
    for (const colorScheme of ['light', 'dark']) {
      for (const [width, height] of [[1280, 860], [390, 844]]) {
        await page.setViewportSize({ width, height })
        await page.emulateMedia({ colorScheme, reducedMotion: 'reduce' })
        await page.waitForTimeout(150) // it is drawn anew
        if (shots) {
          mkdirSync(shots, { recursive: true })
          await page.screenshot({ path: join(shots, `${name}-${colorScheme}-${width}.png`), fullPage: true })
        }
        const wide = await page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth)
        assert.ok(wide <= 0, `${name} at ${width} pixels is ${wide} pixels too wide`)
        const session = await page.context().newCDPSession(page)
        await session.send('Runtime.evaluate', { expression: axe })
        const found = await page.evaluate(() => window.axe.run(document, { resultTypes: ['violations'] }))
        const serious = found.violations.filter((v) => ['serious', 'critical'].includes(v.impact))
        assert.deepEqual(serious.map((v) => `${v.id}: ${v.nodes.map((n) => n.target.join(' ') + ' ' + n.any.map((a) => a.message).join()).slice(0, 3).join('; ')}`), [], `${name}, ${colorScheme}, ${width} pixels`)
      }
    }
    await page.setViewportSize({ width: 1280, height: 860 })
  }

  async end() {
    await this.context?.close()
    rmSync(this.profile, { recursive: true, force: true })
  }
}
