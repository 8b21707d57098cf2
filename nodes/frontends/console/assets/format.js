// Human-readable formatting for numbers, sizes and times, and the encoding of links.

const integer = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });
const exact = new Intl.NumberFormat('en', { minimumSignificantDigits: 3, maximumSignificantDigits: 3 });
const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB'];

export const count = (value) => (value == null ? '–' : integer.format(value));

/** Formats a count with its noun: `1 block`, `2 blocks`. */
export const plural = (value, singular, pluralForm = `${singular}s`) => `${count(value)} ${value === 1 ? singular : pluralForm}`;

export function bytes(value) {
  if (value == null) return '–';
  let unit = 0;
  let scaled = value;
  while (scaled >= 1024 && unit < UNITS.length - 1) {
    scaled /= 1024;
    unit += 1;
  }
  return `${scaled >= 100 || unit === 0 ? integer.format(scaled) : (Number.isInteger(scaled) ? integer : exact).format(scaled)} ${UNITS[unit]}`;
}

export const percent = (fraction) => {
  const value = fraction * 100;
  if (value > 0 && value < 0.1) return '< 0.1%';
  return `${value.toFixed(value < 10 ? 1 : 0)}%`;
};

export function duration(ms) {
  if (ms == null) return '–';
  if (ms === 0) return '0 ms';
  if (ms < 1) return `${short.format(ms * 1000)} µs`;
  if (ms < 1000) return `${short.format(ms)} ms`;
  if (ms < 90_000) return `${short.format(ms / 1000)} s`;
  if (ms < 5_400_000) return `${integer.format(ms / 60_000)} min`;
  if (ms < 129_600_000) return `${integer.format(ms / 3_600_000)} h`;
  return `${integer.format(ms / 86_400_000)} days`;
}

export const rate = (value) => (value >= 10 || value === 0 ? integer.format(value) : short.format(value));

/** Compares texts so that `dn2` comes before `dn10`. */
export const naturalOrder = new Intl.Collator('en', { numeric: true }).compare;

const pad = (value) => String(value).padStart(2, '0');

export function time(ms) {
  const at = new Date(ms);
  return `${pad(at.getHours())}:${pad(at.getMinutes())}:${pad(at.getSeconds())}`;
}

export function date(ms) {
  const at = new Date(ms);
  return `${at.getFullYear()}-${pad(at.getMonth() + 1)}-${pad(at.getDate())} ${pad(at.getHours())}:${pad(at.getMinutes())}`;
}

/** Formats a timestamp as a time if it is from today, and as a date and time otherwise. */
export const timestamp = (ms) => (new Date(ms).toDateString() === new Date().toDateString() ? time(ms) : date(ms));

/** Formats a query string with its question mark. Parameters that are missing or empty are left out. */
export function queryString(params) {
  const text = new URLSearchParams(Object.entries(params ?? {}).filter(([, value]) => value != null && value !== '')).toString();
  return text && `?${text}`;
}

export const encodePath = (path) => path.split('/').map(encodeURIComponent).join('/');

export const join = (directory, name) => `${directory === '/' ? '' : directory}/${name}`;

/** Returns the link to one of the NameNode's pages, optionally at a path in the file system. */
export const pageLink = (page, path = '/', params = {}) => `#/${page}${path === '/' ? '' : encodePath(path)}${queryString(params)}`;
