// Time series line charts.

import { el, show, svg } from './dom.js';
import { timestamp } from './format.js';

const WIDTH = 600;
const HEIGHT = 140;
/** Samples at least this many intervals apart are not connected by a line. */
const GAP = 4;

/** Rounds up to 1, 2 or 5 times a power of ten. */
function ceiling(value) {
  if (value <= 0) return 1;
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((step) => step * power).find((step) => step >= value * 0.999);
}

/** Rounds up to a power of two, which is a round number of bytes. */
const binaryCeiling = (value) => 2 ** Math.ceil(Math.log2(Math.max(value, 1024)));

/** Returns round bounds for a linear y-axis that covers the given values. */
function linearAxis(lowest, largest, roundUp) {
  if (lowest === 0) return [0, roundUp(largest)];
  // With a step below 1%, both ends would have the same label.
  const step = roundUp(Math.max((largest - lowest) / 2, largest / 100));
  return [Math.floor(lowest / step) * step, (Math.floor(largest / step) + 1) * step];
}

/**
 * Adds a chart to `parent`. Each entry in `lines` has a name, a CSS class (`style`) and a function that extracts its value from a sample.
 * `format` converts a value to text. The y-axis extends to at least `top`, and is logarithmic if `isLog` is set.
 * Otherwise it starts at zero, unless `isZoomed` is set. With `isBytes`, it ends at round binary sizes.
 * Returns a function that redraws the chart with new samples.
 */
export function chart(parent, { title, note, lines, format, top = 0, isLog = false, isBytes = false, isZoomed = false }) {
  const plot = el('div', { class: 'plot', tabindex: 0, role: 'img' });
  const legend = el('p', { class: 'legend' });
  parent.append(el('section', { class: 'card chart' }, el('h2', null, title), note && el('p', { class: 'note' }, note), legend, plot));
  let samples = [];
  let selected = null;

  function draw() {
    const last = samples.at(-1);
    if (!last) {
      show(plot, el('p', { class: 'note' }, 'Collecting data. This takes up to 10 seconds.'));
      return;
    }
    const from = samples[0].atMs;
    const span = Math.max(60_000, last.atMs - from);
    const values = samples.flatMap((sample) => lines.map((line) => line.value(sample))).filter((value) => value != null);
    const largest = Math.max(top, ...values);
    const smallest = Math.min(...values.filter((value) => value > 0), largest || 1);
    const decade = (value, round) => 10 ** round(Math.log10(value));
    const logMin = decade(smallest, Math.floor);
    const [yMin, yMax] = isLog ? [logMin, Math.max(logMin * 10, decade(largest || 1, Math.ceil))]
      : linearAxis(isZoomed ? Math.min(largest, ...values) : 0, largest, isBytes ? binaryCeiling : ceiling);
    const steps = isLog ? Math.round(Math.log10(yMax / yMin)) : 2;
    const height = (value) => (isLog ? Math.log10(Math.max(value, yMin) / yMin) / steps : (value - yMin) / (yMax - yMin));
    const x = (sample) => ((sample.atMs - last.atMs) / span + 1) * WIDTH;
    const y = (value) => HEIGHT * (1 - height(value));
    const grid = Array.from({ length: steps + 1 }, (_, at) => (at / steps) * HEIGHT);
    const path = (line) => {
      let previous = null;
      return samples.map((sample) => {
        const value = line.value(sample);
        if (value == null) {
          previous = null;
          return '';
        }
        const isConnected = previous && sample.atMs - previous.atMs < GAP * (sample.intervalMs ?? Infinity);
        previous = sample;
        return `${isConnected ? 'L' : 'M'}${x(sample).toFixed(1)} ${y(value).toFixed(1)}`;
      }).join('');
    };
    const shown = selected ?? last;
    show(legend, lines.map((line) => {
      const value = line.value(shown);
      return el('span', { class: line.style }, el('i', { 'aria-hidden': 'true' }), `${line.name} `, el('b', null, value == null ? '–' : format(value)));
    }), el('time', null, timestamp(shown.atMs)));
    plot.setAttribute('aria-label', `${title}: ${legend.textContent}`);
    show(plot,
      svg('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' },
        grid.map((at) => svg('line', { class: 'grid', x1: 0, x2: WIDTH, y1: at, y2: at })),
        lines.map((line) => svg('path', { class: line.style, d: path(line) })),
        selected && svg('line', { class: 'pointer', x1: x(selected), x2: x(selected), y1: 0, y2: HEIGHT })),
      el('span', { class: 'y-max' }, format(yMax)),
      yMin > 0 && el('span', { class: 'y-min' }, format(yMin)),
      el('span', { class: 'begin' }, timestamp(last.atMs - span)),
      el('span', { class: 'end' }, timestamp(last.atMs)));
  }

  function hover(fraction) {
    const last = samples.at(-1);
    if (!last) return;
    const span = Math.max(60_000, last.atMs - samples[0].atMs);
    const at = last.atMs + (fraction - 1) * span;
    const distance = (sample) => Math.abs(sample.atMs - at);
    selected = samples.reduce((best, sample) => (distance(sample) < distance(best) ? sample : best));
    draw();
  }
  const leave = () => {
    selected = null;
    draw();
  };
  plot.addEventListener('pointermove', (event) => {
    const { left, width } = plot.getBoundingClientRect();
    hover((event.clientX - left) / width);
  });
  plot.addEventListener('pointerleave', leave);
  plot.addEventListener('blur', leave);
  plot.addEventListener('keydown', (event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!step || samples.length === 0) return;
    const at = selected ? samples.indexOf(selected) : samples.length - 1;
    selected = samples[Math.max(0, Math.min(samples.length - 1, at + step))];
    draw();
    event.preventDefault();
  });
  return (next) => {
    samples = next;
    draw();
  };
}
