/** Runs the reader tests on Kvorum's own tables, which readers access through shared memory. */
import { readerTests } from './reader_tests.ts';

readerTests('tables');
