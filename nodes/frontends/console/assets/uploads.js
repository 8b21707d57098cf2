// Uploads files and shows their progress.

import { el } from './dom.js';
import { bytes } from './format.js';
import { RequestError } from './source.js';

/** How long a finished upload stays in the list. */
const LINGER_MS = 8000;

/**
 * Starts an upload, and returns its item for the list of uploads.
 * @param {import('./webhdfs.js').WebHdfs} fs
 * @param {File} file
 * @param {string} target
 * @param {() => void} onUploaded
 */
export function upload(fs, file, target, onUploaded) {
  const progress = el('progress', { max: 1, value: 0 });
  const state = el('span', { role: 'status' }, 'Uploading…');
  const button = el('button', { class: 'link' }, 'Cancel');
  const item = el('li', null, el('b', null, file.name), ' ', progress, ' ', state, ' ', button);
  const fail = (text) => {
    item.className = 'problem';
    progress.remove();
    state.textContent = text;
  };
  // Use XMLHttpRequest because `fetch` does not report upload progress.
  const request = new XMLHttpRequest();
  const { name: namenode } = fs.source.node;
  request.open('PUT', fs.url(target, 'CREATE', { overwrite: 'false' }));
  request.withCredentials = fs.source.needsLogin;
  request.setRequestHeader('Content-Type', 'application/octet-stream');
  request.upload.onprogress = (event) => { if (event.lengthComputable) progress.value = event.loaded / event.total; };
  request.onload = () => {
    if (request.status !== 201) return fail(RequestError.from(request.status, request.responseText).message);
    progress.value = 1;
    state.textContent = `Uploaded ${bytes(file.size)}`;
    setTimeout(() => item.remove(), LINGER_MS);
    onUploaded();
  };
  request.onerror = () => fail(`The connection to ${namenode} was lost. An incomplete file may remain.`);
  request.onabort = () => fail('Canceled. An incomplete file may remain.');
  request.onloadend = () => { button.textContent = 'Dismiss'; };
  button.addEventListener('click', () => (request.readyState === XMLHttpRequest.OPENED ? request.abort() : item.remove()));
  request.send(file);
  return item;
}
