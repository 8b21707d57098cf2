// Helpers for building and updating the DOM. Strings are always inserted as text, never as HTML, because any user can choose file names.

const SVG = 'http://www.w3.org/2000/svg';

function fill(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === true) node.setAttribute(name, '');
    else if (value !== false && value != null) node.setAttribute(name, value);
  }
  node.append(...children.flat(Infinity).filter((child) => child != null && child !== false));
  return node;
}

/** Creates an HTML element. Children are elements or strings; `null` and `false` are skipped. */
export function el(tag, attributes, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/** Creates an SVG element. */
export function svg(tag, attributes, ...children) {
  return fill(document.createElementNS(SVG, tag), attributes, children);
}

/** Renders `children` in `parent`. Existing nodes are patched in place, which preserves focus, selection and scroll position. */
export function show(parent, ...children) {
  patchChildren(parent, children.flat(Infinity).filter((child) => child != null && child !== false));
}

function patchChildren(parent, desired) {
  desired.forEach((child, index) => {
    const existing = parent.childNodes[index];
    if (!existing) parent.append(child);
    else if (typeof child === 'string') {
      if (existing.nodeType !== Node.TEXT_NODE) existing.replaceWith(child);
      else if (existing.data !== child) existing.data = child;
    } else if (existing.nodeName !== child.nodeName || existing.dataset?.key !== child.dataset?.key) {
      existing.replaceWith(child);
    } else if (child.nodeType === Node.TEXT_NODE) {
      if (existing.data !== child.data) existing.data = child.data;
    } else {
      patch(existing, child);
    }
  });
  while (parent.childNodes.length > desired.length) parent.lastChild.remove();
}

function patch(existing, desired) {
  for (const { name } of [...existing.attributes]) {
    if (!desired.hasAttribute(name)) existing.removeAttribute(name);
  }
  for (const { name, value } of desired.attributes) {
    if (existing.getAttribute(name) !== value) existing.setAttribute(name, value);
  }
  patchChildren(existing, [...desired.childNodes]);
}

/** Runs `actions[name]` when an element with `data-action="name"` inside `root` is clicked. */
export function onClick(root, actions) {
  root.addEventListener('click', (event) => {
    const target = event.target.closest('[data-action]');
    const action = target && root.contains(target) && actions[target.dataset.action];
    if (action) action(target.dataset, target, event);
  });
}

/** Creates a status badge. It includes a symbol, so that the status is not conveyed by color alone. */
export function badge(level, text, title) {
  const symbol = { good: '●', busy: '◐', warn: '▲', bad: '✕', off: '○' }[level];
  return el('span', { class: `badge ${level}`, title }, el('i', { 'aria-hidden': 'true' }, symbol), text);
}

/** Creates a bar that is filled to `fraction` (0 to 1). */
export function bar(fraction, label, level = '') {
  const width = Math.max(0, Math.min(1, fraction || 0)) * 100;
  return svg('svg', { class: `bar ${level}`, viewBox: '0 0 100 1', preserveAspectRatio: 'none', role: 'img', 'aria-label': label },
    svg('rect', { class: 'whole', width: 100, height: 1 }),
    svg('rect', { class: 'part', width: width.toFixed(2), height: 1 }));
}

/** Creates a name-value entry for a description list. */
export function fact(name, value, note) {
  return el('div', { class: 'fact' }, el('dt', null, name), el('dd', null, value), note && el('dd', { class: 'note' }, note));
}

/** Creates a link for each directory from the root to `path`. `link(path)` returns its target. */
export function breadcrumbs(path, link) {
  const names = path.split('/').filter(Boolean);
  return [el('a', { href: link('/') }, 'Root'), names.map((name, index) => [' / ', el('a', { href: link(`/${names.slice(0, index + 1).join('/')}`) }, name)])];
}

/** Creates a column header that runs the `sort` action. `order` is `ascending` or `descending` if the table is sorted by this column. */
export function sortHeader(label, key, order, isNumber) {
  return el('th', { scope: 'col', class: isNumber && 'number', 'aria-sort': order }, el('button', { class: 'sort', 'data-action': 'sort', 'data-key': key }, label));
}

/** Renders `[value, label]` pairs as the options of a dropdown, and selects `chosen`. Returns the dropdown. */
export function showOptions(select, options, chosen = select.value || options[0][0]) {
  show(select, options.map(([value, label]) => el('option', { value, 'data-key': value }, label)));
  // Setting the value would move the highlight in an open dropdown.
  if (select.value !== chosen) select.value = chosen;
  return select;
}
