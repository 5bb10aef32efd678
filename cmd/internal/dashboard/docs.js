// Follows links to moved sections, shows samples as tabs, and searches the static site. A node searches in search.go;
// TestStaticSearch checks that both rank alike.

function terms(text) {
  return (text.toLowerCase().match(/[a-z0-9]+/g) ?? []).map((w) => {
    if (w.length > 4 && w.endsWith('ies')) return w.slice(0, -3) + 'y'
    if (w.length > 4 && w.endsWith('xes')) return w.slice(0, -2)
    return w.length > 3 ? w.replace(/s$/, '') : w
  })
}

function search(index, query) {
  const found = new Map()
  for (const w of terms(query).slice(0, index.maxQueryTerms)) {
    const best = new Map()
    for (const [t, scores] of Object.entries(index.scores)) {
      if (t !== w && (w.length < index.minPrefix || !t.startsWith(w))) continue
      for (const [i, score] of Object.entries(scores)) {
        best.set(+i, Math.max(best.get(+i) ?? 0, t === w ? score : Math.floor(score / 2)))
      }
    }
    for (const [i, score] of best) {
      const { matched = 0, total = 0 } = found.get(i) ?? {}
      found.set(i, { i, matched: matched + 1, total: total + score })
    }
  }
  return [...found.values()]
    .sort((a, b) => b.matched - a.matched || b.total - a.total || a.i - b.i)
    .slice(0, index.maxHits)
    .map(({ i }) => index.sections[i])
}

function element(tag, properties, ...children) {
  const e = Object.assign(document.createElement(tag), properties)
  e.append(...children)
  return e
}

function excerpt(text, wanted, size) {
  const lower = text.toLowerCase()
  const term = wanted.find((w) => lower.includes(w)) ?? ''
  const at = lower.indexOf(term)
  const from = Math.max(at - Math.floor(size / 3), 0)
  const end = at + term.length
  return [
    (from > 0 ? '… ' : '') + text.slice(from, at),
    element('mark', {}, text.slice(at, end)),
    text.slice(end, end + size) + (end + size < text.length ? ' …' : ''),
  ]
}

function showResults(index) {
  const query = (new URLSearchParams(location.search).get('q') ?? '').trim()
  const hits = search(index, query)
  const wanted = terms(query).filter((w) => w.length >= index.minPrefix)
  document.querySelector('input[name=q]').value = query
  document.querySelector('main').replaceChildren(
    element('h1', {}, `${hits.length ? 'Results' : 'No results'} for “${query}”`),
    ...hits.map((s) =>
      element('section', { className: 'hit' },
        element('h2', {}, element('a', { href: s.link }, s.title)),
        element('p', { className: 'of' }, s.page),
        element('p', {}, ...excerpt(s.text, wanted, index.excerptSize)))),
  )
}

/** @type {Record<string, string>} */
const languages = { ts: 'TypeScript', py: 'Python', go: 'Go', sh: 'CLI', console: 'CLI' }
const languageKey = 'idb.language'

/**
 * Shows one language in all samples, and the first one in those that lack it.
 * @param {string | null} language
 */
function showLanguage(language) {
  for (const list of document.querySelectorAll('[role=tablist]')) {
    const tabs = [...list.children]
    const shown = tabs.find((tab) => tab.textContent === language) ?? tabs[0]
    for (const tab of tabs) {
      tab.setAttribute('aria-selected', String(tab === shown))
      tab.tabIndex = tab === shown ? 0 : -1
      document.getElementById(tab.getAttribute('aria-controls')).hidden = tab !== shown
    }
  }
}

/**
 * Selects a tab. It stays in its place in the window, although the samples above it change their height.
 * @param {HTMLElement} tab
 */
function selectTab(tab) {
  const top = tab.getBoundingClientRect().top
  showLanguage(tab.textContent)
  scrollBy(0, tab.getBoundingClientRect().top - top)
  tab.focus()
  try {
    localStorage.setItem(languageKey, tab.textContent)
  } catch {
    // The browser denies storage, so the choice lasts for this page.
  }
}

/** @returns {string | null} */
function storedLanguage() {
  try {
    return localStorage.getItem(languageKey)
  } catch {
    return null
  }
}

/**
 * @param {Element} sample has one code block for each language
 * @param {number} number
 */
function addTabs(sample, number) {
  const tabs = [...sample.querySelectorAll('pre')].map((panel, i) => {
    const language = languages[panel.firstElementChild.className.replace('language-', '')]
    Object.assign(panel, { id: `sample-${number}-${i}`, role: 'tabpanel', ariaLabel: language })
    const tab = element('button', { type: 'button', role: 'tab' }, language)
    tab.setAttribute('aria-controls', panel.id)
    tab.onclick = () => selectTab(tab)
    tab.onkeydown = (event) => {
      const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key]
      if (step) selectTab(tabs.at((i + step) % tabs.length))
    }
    return tab
  })
  const list = element('div', { ariaLabel: 'Language' }, ...tabs)
  list.setAttribute('role', 'tablist')
  sample.prepend(list)
}

if (typeof document !== 'undefined') {
  const moved = [...document.querySelectorAll('a[data-moved]')].find((a) => a.dataset.moved === location.hash.slice(1))
  if (moved) location.replace(moved.href)
  if (typeof searchIndex !== 'undefined') showResults(searchIndex)
  document.querySelectorAll('.tabs').forEach(addTabs)
  showLanguage(storedLanguage())

  // The navigation is taller than the window: keep the current page in view.
  const nav = document.querySelector('nav')
  nav.scrollTop = (nav.querySelector('[aria-current]')?.offsetTop ?? 0) - nav.clientHeight / 2
}
