// Every page works without this module. It adds copy buttons, keyboard shortcuts and live updates.
const find = (selector, within = document) => within.querySelector(selector)

// Pages that came by HTTP from another machine have no navigator.clipboard.
async function copy(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text)
  const field = Object.assign(document.createElement('textarea'), { value: text, className: 'visually-hidden', readOnly: true })
  const focused = document.activeElement
  document.body.append(field)
  field.select()
  const copied = document.execCommand('copy')
  field.remove()
  focused?.focus()
  if (!copied) throw new Error('the browser refused to copy')
}

document.addEventListener('click', async event => {
  const button = event.target.closest('[data-copy]')
  if (!button) return
  try {
    await copy(button.dataset.copy)
    button.classList.add('done')
    find('#status').value = document.body.dataset.copied
    setTimeout(() => { button.classList.remove('done'); find('#status').value = '' }, 1500)
  } catch {
    prompt('', button.dataset.copy)
  }
})

find('[data-all]')?.addEventListener('change', ({ target }) => {
  for (const box of document.querySelectorAll('[form=selection]')) box.checked = target.checked
})
// Save stores what the preview shows. After another edit, a new preview is needed.
find('#rules')?.addEventListener('input', () => find('#preview')?.remove())

// A refused dialog is no popover, so the browser doesn't close it.
document.addEventListener('keydown', event => {
  if (event.key === 'Escape' && !event.isComposing) find('dialog[open] .cancel')?.click()
})

const pages = { r: '/', s: '/-/security', a: '/-/activity', p: '/-/access', c: '/-/cluster' }
let previous = ''
document.addEventListener('keydown', event => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches('input, textarea, select')) return
  if (document.body.dataset.keys === 'off') return
  const links = [...document.querySelectorAll('main tbody tr:not(.group)')].map(tr => find('th a', tr)).filter(Boolean)
  const row = event.target.closest('tr')
  const at = links.findIndex(link => link.closest('tr') === row)
  const page = previous === 'g' && find(`nav a[href="${pages[event.key]}"]`)
  previous = event.key
  if (page) page.click()
  else if (event.key === '/') find('[type=search]')?.focus()
  else if (event.key === '?') find('#keys').togglePopover()
  else if (event.key === 'j') links[at + 1]?.focus()
  else if (event.key === 'k') links[at - 1]?.focus()
  else if (event.key === 'y') (row && find('[data-copy]', row) || find('main [data-copy]'))?.click()
  else return
  event.preventDefault()
})

// The browser parses the page, so that no string becomes markup and Trusted Types stay on.
const load = url => new Promise((resolve, reject) => {
  const request = new XMLHttpRequest()
  request.open('GET', url)
  request.responseType = 'document'
  request.onload = () => request.status === 200 && request.response ? resolve(request.response) : reject(request.status)
  request.onerror = reject
  request.send()
})

// update replaces the content of an element by that of a newer page.
async function update(part, page) {
  try {
    const next = find('#' + part.id, await page)
    if (!next) location.reload()
    else if (next.textContent !== part.textContent) part.replaceChildren(...next.childNodes)
    if (next && !next.matches('[data-live]')) delete part.dataset.live
  } catch { /* the node doesn't answer now; the page stays as it is */ }
}

// loadSlowParts fetches the parts that would have held up the page, such as the doctor's findings.
function loadSlowParts() {
  for (const part of document.querySelectorAll('[data-load]')) update(part, load(part.dataset.load))
}

let summary = find('[data-live] .summary')?.textContent

// A page with a refused form has the address of the form's action, and must keep the user's input.
if (!find('#refusal')) setInterval(() => {
  // A new summary may refer to findings that the page doesn't list yet.
  const latest = find('[data-live] .summary')?.textContent
  if (latest !== summary) loadSlowParts()
  summary = latest

  let page
  for (const part of document.querySelectorAll('[data-live]')) {
    if (!document.hidden && !part.contains(document.activeElement)) update(part, page ??= load(location.href))
  }
}, 5000)
// Without a majority, the page waits for one. Then it loads again, unless that would drop the user's input.
if (find('#banner') && !find('#refusal')) setInterval(async () => {
  const typed = [...document.querySelectorAll('input')].some(e => e.value !== e.defaultValue)
  if (document.hidden || typed) return
  const answer = await fetch('/readyz?for=push').catch(() => null)
  if (answer?.ok) location.reload()
}, 5000)
loadSlowParts()
