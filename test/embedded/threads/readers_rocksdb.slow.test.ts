/**
 * Runs the reader tests on RocksDB, where readers must request any data that is not in a memtable. This is a
 * separate file because the time limit applies per file.
 */
// needs: level-rocksdb
import { loadOrSkip } from '../../storage/rocksdb/rocksdb_lab.ts';
import { readerTests } from './reader_tests.ts';

if ((await loadOrSkip()) !== undefined) readerTests('rocksdb');
