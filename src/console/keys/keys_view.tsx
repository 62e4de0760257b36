/** The Keys view: a tree or a search, beside the selected key or the live changes. */
import { useEffect, useState } from 'preact/hooks';
import { type Key, keyOfText, parseKey, unescapeKey } from '../bytes.ts';
import type { ViewProps } from '../hooks.tsx';
import { Button, ErrorLine, Heading } from '../ui/controls.tsx';
import { Changes } from './changes.tsx';
import { CreateDialog } from './dialogs.tsx';
import { KeyPane } from './key_pane.tsx';
import { mayWrite } from './store.tsx';
import { Folder, moveInTree, Search } from './tree.tsx';
import { parseHex } from './value_formats.ts';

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

export function KeysView({ params }: ViewProps) {
  const selected = unescapeKey(params.get('key') ?? '') || undefined;
  const [typed, setTyped] = useState(params.get('prefix') ?? '');
  const [settled, setSettled] = useState(typed);
  const [mode, setMode] = useState('prefix');
  const [delimiter, setDelimiter] = useState(localStorage.getItem(DELIMITER) ?? '/');
  const [isCreating, setCreating] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(typed), TYPING_MS);
    return () => clearTimeout(timer);
  }, [typed]);
  useEffect(() => {
    if (!params.has('prefix')) return;
    setTyped(params.get('prefix')!);
    setMode('prefix');
  }, [params.get('prefix')]);
  const { text, error } = sought(settled, mode);
  const prefix = mode === 'prefix' ? text : '';
  const at = delimiter === '' ? -1 : (selected?.lastIndexOf(keyOfText(delimiter)) ?? -1);
  const folder = at < 0 ? prefix : selected!.slice(0, at) + keyOfText(delimiter);
  const plain = { spellcheck: false, autocapitalize: 'off', autocomplete: 'off' } as const;
  return (
    <>
      <Heading title="Keys">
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
              />
            ) : (
              <Search key={mode + text} text={text} inValues={mode !== 'keys'} selected={selected} />
            )}
          </section>
          <label class="bar delimiter muted">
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
        </div>
        {selected ? (
          <KeyPane key={`key ${selected}`} name={selected} />
        ) : (
          <Changes key={`prefix ${prefix}`} prefix={prefix} />
        )}
      </div>
      {isCreating && <CreateDialog prefix={folder} onClose={() => setCreating(false)} />}
    </>
  );
}
