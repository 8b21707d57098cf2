// The page of a JournalNode.

import { el, fact } from './dom.js';
import { count } from './format.js';
import { nodePage, verdict } from './node.js';

const STANDINGS = {
  voter: ['good', 'All is well', 'It keeps edits, and its word counts towards majorities.'],
  learner: ['busy', 'Learns', 'It may have forgotten promises, as after a new disk. It does not vote before it has everything.'],
  unconfirmed: ['busy', 'Started', 'It does not vote before others confirm that its disk is no old copy.'],
  unformatted: ['warn', 'Has no journal yet', 'A NameNode gives it one: hadal namenode -format, or -initializeSharedEdits.'],
};

nodePage('journalnode', (state) => [
  verdict(state.name, state.absent ? ['bad', 'Does not answer', state.absent] : STANDINGS[state.standing]),
  !state.absent && el('div', { class: 'cards' },
    el('section', { class: 'card' }, el('h2', null, 'Edits'),
      el('dl', { class: 'facts' },
        fact('Last one on its disk', count(state.written)),
        fact('Last one known to be on a majority', count(state.committed)))),
    el('section', { class: 'card' }, el('h2', null, 'Epochs'),
      el('dl', { class: 'facts' },
        fact('Obeys no writer below', count(state.promised)),
        fact('Of the last writer', count(state.writer))))),
]);
