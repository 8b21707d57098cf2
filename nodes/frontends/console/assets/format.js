// Numbers for people.

const whole = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });
const exact = new Intl.NumberFormat('en', { minimumSignificantDigits: 3, maximumSignificantDigits: 3 });
const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB'];

export const count = (value) => (value == null ? '–' : whole.format(value));

/** `1 block`, `2 blocks`. */
export const many = (value, one, more = `${one}s`) => `${count(value)} ${value === 1 ? one : more}`;

export function bytes(value) {
  if (value == null) return '–';
  let unit = 0;
  let rest = value;
  while (rest >= 1024 && unit < UNITS.length - 1) {
    rest /= 1024;
    unit += 1;
  }
  return `${rest >= 100 || unit === 0 ? whole.format(rest) : (Number.isInteger(rest) ? whole : exact).format(rest)} ${UNITS[unit]}`;
}

export const percent = (share) => {
  const value = share * 100;
  if (value > 0 && value < 0.1) return '< 0.1 %';
  return `${value.toFixed(value < 10 ? 1 : 0)} %`;
};

export function duration(ms) {
  if (ms == null) return '–';
  if (ms === 0) return '0 ms';
  if (ms < 1) return `${short.format(ms * 1000)} µs`;
  if (ms < 1000) return `${short.format(ms)} ms`;
  if (ms < 90_000) return `${short.format(ms / 1000)} s`;
  if (ms < 5_400_000) return `${whole.format(ms / 60_000)} min`;
  if (ms < 129_600_000) return `${whole.format(ms / 3_600_000)} h`;
  return `${whole.format(ms / 86_400_000)} days`;
}

export const rate = (value) => (value >= 10 || value === 0 ? whole.format(value) : short.format(value));

const pad = (value) => String(value).padStart(2, '0');

export function time(ms) {
  const at = new Date(ms);
  return `${pad(at.getHours())}:${pad(at.getMinutes())}:${pad(at.getSeconds())}`;
}

export function date(ms) {
  const at = new Date(ms);
  return `${at.getFullYear()}-${pad(at.getMonth() + 1)}-${pad(at.getDate())} ${pad(at.getHours())}:${pad(at.getMinutes())}`;
}

/** The time today, else the date with it. */
export const when = (ms) => (new Date(ms).toDateString() === new Date().toDateString() ? time(ms) : date(ms));
