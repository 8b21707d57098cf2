// Makes and updates parts of the page. Text is only ever put in as text: names of files come from anybody.

const SVG = 'http://www.w3.org/2000/svg';

function fill(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === true) node.setAttribute(name, '');
    else if (value !== false && value != null) node.setAttribute(name, value);
  }
  node.append(...children.flat(Infinity).filter((child) => child != null && child !== false));
  return node;
}

/** An element. Children are elements or texts; `null` and `false` are left out. */
export function el(tag, attributes, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/** An element of a drawing. */
export function svg(tag, attributes, ...children) {
  return fill(document.createElementNS(SVG, tag), attributes, children);
}

/** Shows these children in `parent`. What is there already stays, so that focus, selection and scrolling do. */
export function show(parent, ...children) {
  patchChildren(parent, children.flat(Infinity).filter((child) => child != null && child !== false));
}

function patchChildren(parent, wanted) {
  wanted.forEach((child, at) => {
    const known = parent.childNodes[at];
    if (!known) parent.append(child);
    else if (typeof child === 'string') {
      if (known.nodeType !== Node.TEXT_NODE) known.replaceWith(child);
      else if (known.data !== child) known.data = child;
    } else if (known.nodeName !== child.nodeName || known.dataset?.key !== child.dataset?.key) {
      known.replaceWith(child);
    } else if (child.nodeType === Node.TEXT_NODE) {
      if (known.data !== child.data) known.data = child.data;
    } else {
      patch(known, child);
    }
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

function patch(known, wanted) {
  for (const { name } of [...known.attributes]) {
    if (!wanted.hasAttribute(name)) known.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (known.getAttribute(name) !== value) known.setAttribute(name, value);
  }
  patchChildren(known, [...wanted.childNodes]);
}

/** Runs `actions[name]` for clicks on elements with `data-do="name"` below `root`. */
export function onClick(root, actions) {
  root.addEventListener('click', (event) => {
    const target = event.target.closest('[data-do]');
    const action = target && root.contains(target) && actions[target.dataset.do];
    if (action) action(target.dataset, target, event);
  });
}

/** A word for a state, with a sign for those who do not see its colour. */
export function badge(level, text, title) {
  const sign = { good: '●', busy: '◐', warn: '▲', bad: '✕', off: '○' }[level];
  return el('span', { class: `badge ${level}`, title }, el('i', { 'aria-hidden': 'true' }, sign), text);
}

/** A share of a whole, as a bar. */
export function bar(share, label, level = '') {
  const width = Math.max(0, Math.min(1, share || 0)) * 100;
  return svg('svg', { class: `bar ${level}`, viewBox: '0 0 100 1', preserveAspectRatio: 'none', role: 'img', 'aria-label': label },
    svg('rect', { class: 'whole', width: 100, height: 1 }),
    svg('rect', { class: 'part', width: width.toFixed(2), height: 1 }));
}

/** A name and its value, in a list of them. */
export function fact(name, value, note) {
  return el('div', { class: 'fact' }, el('dt', null, name), el('dd', null, value), note && el('dd', { class: 'note' }, note));
}
