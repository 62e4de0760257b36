/** The Keys view: a tree or a search, beside the selected key or the live changes. */
import { useEffect, useLayoutEffect, useState } from 'preact/hooks';
import { type Key, keyOf, keyOfText, parseKey, showKey, tupleParts, unescapeKey } from '../bytes.ts';
import { counted, formatBytes } from '../format.ts';
import { useLoad, type ViewProps } from '../hooks.tsx';
import { rest, session } from '../rest.tsx';
import { Button, ErrorLine, Heading } from '../ui/controls.tsx';
import { parseHex } from '../value_formats.ts';
import { Changes } from './changes.tsx';
import { CreateDialog, FolderDialog } from './dialogs.tsx';
import { folderOf, guessDelimiter, layerNeeding } from './folders.ts';
import { KeyPane } from './key_pane.tsx';
import { countOf, mayWrite, useCounted } from './store.tsx';
import { Folder, type Listing, moveInTree, Search } from './tree.tsx';

const DELIMITER = 'kvorum delimiter';
const TYPING_MS = 200;
const MODES = { prefix: 'Prefix', keys: 'In keys', values: 'In values', hex: 'Hex in values' } as const;

/** Escapes and tuples are for keys. A value is text as it stands, or hex. */
function sought(typed: string, mode: string): { text: Key; error?: unknown } {
  try {
    if (mode === 'hex') return { text: String.fromCharCode(...parseHex(typed)) };
    return { text: mode === 'values' ? keyOfText(typed) : parseKey(typed) };
  } catch (error) {
    return { text: '', error };
  }
}

function Totals() {
  const { data } = useCounted(
    (signal) => Promise.all([countOf('', signal), rest<{ dataBytes: number }>('GET', 'status', { signal })]),
    [],
  );
  const seesAll = session.caller?.readable.some(({ startBase64, endBase64 }) => !startBase64 && !endBase64);
  if (data === undefined) return null;
  return (
    <span class="muted">
      {counted(data[0], 'key')}
      {seesAll ? `, ${formatBytes(data[1].dataBytes)} with log and history` : ' that you may read'}
    </span>
  );
}

/** Most tuples sort before the space. */
async function usualDelimiter(signal: AbortSignal): Promise<string> {
  const { items } = await rest<Listing>('GET', 'tree', { query: { startBase64: btoa(' ') }, signal });
  return guessDelimiter(items.map(keyOf));
}

interface Sought {
  readonly typed: string;
  readonly mode: string;
}

/** Each entry of the browser's history keeps its search. A new one takes its route's prefix, or the last. */
function useSearch(params: URLSearchParams) {
  const prefix = params.get('prefix');
  const ofEntry = (last: Sought): Sought =>
    history.state?.search ?? (prefix === null ? last : { typed: prefix, mode: 'prefix' });
  const [search, setSearch] = useState(() => ofEntry({ typed: '', mode: 'prefix' }));
  const [settled, setSettled] = useState(search.typed);
  const route = String(params);
  useLayoutEffect(() => {
    const next = ofEntry(search);
    setSearch(next);
    setSettled(next.typed);
  }, [route]);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(search.typed), TYPING_MS);
    return () => clearTimeout(timer);
  }, [search.typed]);
  // Browsers limit the rate of these calls, so a keystroke makes none.
  useLayoutEffect(
    () => history.replaceState({ ...history.state, search }, ''),
    [settled, search.mode, route],
  );
  return {
    ...search,
    settled,
    setTyped: (typed: string) => setSearch({ ...search, typed }),
    setMode: (mode: string) => setSearch({ ...search, mode }),
  };
}

export function KeysView({ params }: ViewProps) {
  const selected = unescapeKey(params.get('key') ?? '') || undefined;
  const { typed, settled, mode, setTyped, setMode } = useSearch(params);
  const [chosen, setDelimiter] = useState(localStorage.getItem(DELIMITER));
  const guessed = useLoad(async (signal) => chosen ?? usualDelimiter(signal), []);
  const delimiter = chosen ?? guessed.data ?? '/';
  const [entered, setEntered] = useState<Key>('');
  const [doomed, setDoomed] = useState<Key>();
  const [isCreating, setCreating] = useState(false);
  const { text, error } = sought(settled, mode);
  const prefix = mode === 'prefix' ? text : '';
  useEffect(() => setEntered(''), [text, mode, delimiter]);
  const folder = selected && folderOf(selected, delimiter);
  const current = folder ?? (entered || prefix);
  const plain = { spellcheck: false, autocapitalize: 'off', autocomplete: 'off' } as const;
  return (
    <>
      <Heading title="Keys">
        <Totals />
        {mayWrite() && <Button onClick={() => setCreating(true)}>New key</Button>}
      </Heading>
      <div class={selected ? 'keys selected' : 'keys'}>
        <div class="card pane browser">
          <search class="bar">
            <input
              type="search"
              aria-label="Search"
              placeholder="Search"
              value={typed}
              onInput={({ currentTarget }) => setTyped(currentTarget.value)}
              {...plain}
            />
            <select
              aria-label="Search mode"
              value={mode}
              onChange={({ currentTarget }) => setMode(currentTarget.value)}
            >
              {Object.entries(MODES).map(([value, label]) => (
                <option key={value} value={value}>
                  {label}
                </option>
              ))}
            </select>
          </search>
          {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the arrow keys begin here */}
          <section class="tree scrolls" aria-label="Key tree" tabIndex={0} onKeyDown={moveInTree}>
            {error ? (
              <ErrorLine error={error} />
            ) : text === prefix ? (
              <Folder
                key={JSON.stringify([prefix, delimiter])}
                {...{ prefix, delimiter, selected }}
                depth={0}
                onEnter={setEntered}
              >
                <Button kind="quiet" onClick={() => setMode('keys')}>
                  Look inside keys
                </Button>
              </Folder>
            ) : (
              <Search key={mode + text} text={text} inValues={mode !== 'keys'} selected={selected} />
            )}
          </section>
          <div class="bar delimiter">
            <label class="row muted">
              Delimiter
              <input
                class="mono"
                placeholder="none"
                maxLength={8}
                value={delimiter}
                onInput={({ currentTarget: { value } }) => {
                  localStorage.setItem(DELIMITER, value);
                  setDelimiter(value);
                }}
                {...plain}
              />
            </label>
            {current && !layerNeeding(current) && mayWrite(`${current}\0`) && (
              <Button kind="quiet removes" onClick={() => setDoomed(current)}>
                Delete{' '}
                <bdi class="mono">
                  {(tupleParts(current)?.at(-1)?.text ?? showKey(current)).slice(0, 100)}
                </bdi>
              </Button>
            )}
          </div>
        </div>
        {selected ? (
          <KeyPane key={`key ${selected}`} name={selected} delimiter={delimiter} />
        ) : (
          <Changes key={`prefix ${prefix}`} prefix={prefix} />
        )}
      </div>
      {doomed && (
        <FolderDialog prefix={doomed} onDone={() => setEntered('')} onClose={() => setDoomed(undefined)} />
      )}
      {isCreating && (
        <CreateDialog prefix={folder || prefix} delimiter={delimiter} onClose={() => setCreating(false)} />
      )}
    </>
  );
}
