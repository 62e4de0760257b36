/** The view of the keys. */
import { type KeyName, keyOf } from '../bytes.ts';
import { useLoad } from '../hooks.tsx';
import { rest } from '../rest.tsx';
import { ErrorLine, Heading, KeyText, Table } from '../ui/controls.tsx';

export function KeysView() {
  const query = { keysOnly: 1, limit: 100 };
  const { data, error } = useLoad(
    (signal) => rest<{ entries: KeyName[] }>('GET', 'kv', { query, signal }),
    [],
  );
  const columns = [{ title: 'Key', cell: (row: KeyName) => <KeyText of={keyOf(row)} /> }];
  return (
    <>
      <Heading title="Keys" />
      <ErrorLine error={error} />
      <Table label="Keys" columns={columns} rows={data?.entries} id={keyOf} empty="No keys." />
    </>
  );
}
