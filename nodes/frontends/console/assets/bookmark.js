// Leads from one of HDFS's pages to its counterpart. The server cannot redirect, because it never sees the URL's fragment.

import { decodeLeniently } from './paths.js';

function counterpart({ pathname, hash }) {
  if (pathname === '/explorer.html') {
    // HDFS escapes paths in some links but not in others.
    const names = decodeLeniently(hash.slice(1)).split('/').filter(Boolean);
    return ['/#/files', ...names.map(encodeURIComponent)].join('/');
  }
  if (pathname.startsWith('/logs')) return '/#/log';
  if (pathname === '/dfsnodelist.jsp' || hash.startsWith('#tab-datanode')) return '/#/datanodes';
  if (hash === '#tab-snapshot') return '/#/files';
  return '/';
}

location.replace(counterpart(location));
