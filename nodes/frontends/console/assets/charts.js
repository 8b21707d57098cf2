// Lines over time.

import { el, show, svg } from './dom.js';
import { time } from './format.js';

const WIDTH = 600;
const HEIGHT = 140;
/** A gap in the samples that is longer is shown as one. */
const GAP_MS = 20_000;

/** The next round number that is not smaller. */
function ceiling(value) {
  if (value <= 0) return 1;
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((step) => step * power).find((step) => step >= value * 0.999);
}

/**
 * A chart of `lines`: name, style and value of a sample. `format` tells values, `top` is the least that the axis reaches. With
 * `isLog` each step of the axis is ten times the one before.
 * Returns what updates it.
 */
export function chart(parent, { title, note, lines, format, top = 0, isLog = false }) {
  const plot = el('div', { class: 'plot', tabindex: 0, role: 'img' });
  const legend = el('p', { class: 'legend' });
  parent.append(el('section', { class: 'card chart' }, el('h2', null, title), note && el('p', { class: 'note' }, note), legend, plot));
  let samples = [];
  let pointed = null;

  function draw() {
    const last = samples.at(-1);
    if (!last) {
      show(plot, el('p', { class: 'note' }, 'The first numbers come within ten seconds.'));
      return;
    }
    const from = samples[0].atMs;
    const span = Math.max(60_000, last.atMs - from);
    const values = samples.flatMap((sample) => lines.map((line) => line.value(sample) ?? 0));
    const largest = Math.max(top, ...values);
    const smallest = Math.min(...values.filter((value) => value > 0), largest || 1);
    const decade = (value, round) => 10 ** round(Math.log10(value));
    const least = isLog ? decade(smallest, Math.floor) : 0;
    const most = isLog ? Math.max(least * 10, decade(largest || 1, Math.ceil)) : ceiling(largest);
    const steps = isLog ? Math.round(Math.log10(most / least)) : 2;
    const height = (value) => (isLog ? Math.log10(Math.max(value, least) / least) / steps : value / most);
    const x = (sample) => ((sample.atMs - last.atMs) / span + 1) * WIDTH;
    const y = (value) => HEIGHT * (1 - height(value));
    const grid = Array.from({ length: steps + 1 }, (_, at) => (at / steps) * HEIGHT);
    const path = (line) => {
      let before = null;
      return samples.map((sample) => {
        const value = line.value(sample);
        if (value == null) {
          before = null;
          return '';
        }
        const isOn = before && sample.atMs - before.atMs < GAP_MS;
        before = sample;
        return `${isOn ? 'L' : 'M'}${x(sample).toFixed(1)} ${y(value).toFixed(1)}`;
      }).join('');
    };
    const shown = pointed ?? last;
    show(legend, lines.map((line) => {
      const value = line.value(shown);
      return el('span', { class: line.style }, el('i', { 'aria-hidden': 'true' }), `${line.name} `, el('b', null, value == null ? '–' : format(value)));
    }), el('time', null, time(shown.atMs)));
    plot.setAttribute('aria-label', `${title}: ${legend.textContent}`);
    show(plot,
      svg('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' },
        grid.map((at) => svg('line', { class: 'grid', x1: 0, x2: WIDTH, y1: at, y2: at })),
        lines.map((line) => svg('path', { class: line.style, d: path(line) })),
        pointed && svg('line', { class: 'pointer', x1: x(pointed), x2: x(pointed), y1: 0, y2: HEIGHT })),
      el('span', { class: 'most' }, format(most)),
      isLog && el('span', { class: 'least' }, format(least)),
      el('span', { class: 'begin' }, time(last.atMs - span)),
      el('span', { class: 'end' }, time(last.atMs)));
  }

  function point(share) {
    const last = samples.at(-1);
    if (!last) return;
    const span = Math.max(60_000, last.atMs - samples[0].atMs);
    const at = last.atMs + (share - 1) * span;
    const distance = (sample) => Math.abs(sample.atMs - at);
    pointed = samples.reduce((best, sample) => (distance(sample) < distance(best) ? sample : best));
    draw();
  }
  const leave = () => {
    pointed = null;
    draw();
  };
  plot.addEventListener('pointermove', (event) => {
    const { left, width } = plot.getBoundingClientRect();
    point((event.clientX - left) / width);
  });
  plot.addEventListener('pointerleave', leave);
  plot.addEventListener('blur', leave);
  plot.addEventListener('keydown', (event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!step || samples.length === 0) return;
    const at = pointed ? samples.indexOf(pointed) : samples.length - 1;
    pointed = samples[Math.max(0, Math.min(samples.length - 1, at + step))];
    draw();
    event.preventDefault();
  });
  return (next) => {
    samples = next;
    draw();
  };
}
