// Returns what breaks WCAG 2.2 (level AA) on the page and in each of its menus, and what is wider than the screen.
[document.body, ...document.querySelectorAll('[popover]')].flatMap(part => {
  if (part.popover) part.showPopover()
  const faults = []
  const root = document.documentElement
  const describe = e => e.outerHTML.slice(0, 120).replace(/\s+/g, ' ')
  const shown = e => e.checkVisibility({ visibilityProperty: true }) && !e.closest('.visually-hidden, .skip')

  if (root.scrollWidth > root.clientWidth) {
    const wide = [...part.querySelectorAll('*')].filter(e => shown(e) && e.getBoundingClientRect().right > root.clientWidth + 1)
    faults.push(`wider than the screen: ${wide.length ? describe(wide.at(-1)) : root.scrollWidth}`)
  }

  // A canvas turns every notation of a color into red, green, blue and alpha, and blends them.
  const pixel = Object.assign(document.createElement('canvas'), { width: 1, height: 1 }).getContext('2d', { willReadFrequently: true })
  const luminance = colors => {
    for (const color of ['white', ...colors]) { pixel.fillStyle = color; pixel.fillRect(0, 0, 1, 1) }
    const [r, g, b] = [...pixel.getImageData(0, 0, 1, 1).data].map(n => n / 255 <= .04045 ? n / 255 / 12.92 : ((n / 255 + .055) / 1.055) ** 2.4)
    return .2126 * r + .7152 * g + .0722 * b
  }
  const backgrounds = e => e ? [...backgrounds(e.parentElement), getComputedStyle(e).backgroundColor] : []
  const seen = new Set()
  for (const e of part.querySelectorAll('*')) {
    const hasText = [...e.childNodes].some(n => n.nodeType === Node.TEXT_NODE && n.data.trim()) || e.placeholder && !e.value
    if (!hasText || !shown(e)) continue
    const behind = backgrounds(e.closest('svg') ?? e)
    const style = getComputedStyle(e, e.placeholder ? '::placeholder' : null)
    const color = e.closest('svg') ? style.fill : style.color
    if (seen.has(color + behind)) continue
    seen.add(color + behind)
    const [dark, light] = [luminance(behind), luminance([...behind, color])].sort((a, b) => a - b)
    const contrast = (light + .05) / (dark + .05)
    if (contrast < 4.5) faults.push(`contrast ${contrast.toFixed(1)}: ${describe(e)}`)
  }

  // Targets need 24 pixels, or no other target within 12 pixels of their center. Links within a sentence are exempt.
  const targets = [...part.querySelectorAll('a, button, input, textarea, select, summary')].filter(e => shown(e) && e.type !== 'hidden')
  const distance = (a, b) => {
    const x = a.x + a.width / 2, y = a.y + a.height / 2
    return Math.hypot(Math.max(b.left - x, 0, x - b.right), Math.max(b.top - y, 0, y - b.bottom))
  }
  for (const e of targets) {
    const box = e.getBoundingClientRect()
    if (box.width >= 24 && box.height >= 24 || e.closest('p')) continue
    const near = targets.find(other => other !== e && distance(box, other.getBoundingClientRect()) < 12)
    if (near) faults.push(`too small and too close: ${describe(e)} and ${describe(near)}`)
  }
  if (part.popover) part.hidePopover()
  return faults
})
