/**
 * Shows and edits a value, one part at a time, so that megabytes cost no more than kilobytes.
 *
 * Invariant: of a value too large to format as JSON, only the first part and the shown part are decoded.
 */
import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { plainView, typesIn } from '../../client/plain_view.ts';
import { textOf, utf8 } from '../bytes.ts';
import { formatCount } from '../format.ts';
import { useAction } from '../hooks.tsx';
import { Button, ErrorLine } from '../ui/controls.tsx';
import {
  blocksOf,
  type Format,
  formatJson,
  hexIndexOf,
  hexRows,
  isBinary,
  JSON_TOKEN,
  MAX_JSON_BYTES,
  type Part,
  partOf,
} from '../value_formats.ts';
import { bytesOfDraft, type Draft, draftOf } from './draft.ts';

const FORMATS = { text: 'Text', json: 'JSON', hex: 'Hex' } as const;
const MAX_COLOURED_CHARS = 8_000;
const MAX_TYPES_CHARS = 300;

interface BarProps {
  readonly format: Format;
  readonly offered: Readonly<Record<Format, boolean>>;
  readonly part: Part;
  onShow(format: Format, index: number): void;
  readonly children?: ComponentChildren;
}

function Bar({ format, offered, part: { index, count }, onShow, children }: BarProps) {
  return (
    <div class="bar">
      <fieldset class="segments" aria-label="Format">
        {(Object.keys(FORMATS) as Format[]).map((one) => (
          <Button
            key={one}
            aria-pressed={one === format}
            disabled={!offered[one]}
            onClick={() => onShow(one, 0)}
          >
            {FORMATS[one]}
          </Button>
        ))}
      </fieldset>
      {count > 1 && (
        <label class="row muted">
          Part
          <input
            type="number"
            min={1}
            max={count}
            defaultValue={index + 1}
            key={format}
            onChange={({ currentTarget: input }) => {
              input.valueAsNumber = Math.max(1, Math.min(count, Math.floor(input.valueAsNumber || 1)));
              onShow(format, input.valueAsNumber - 1);
            }}
          />
          of {formatCount(count)}
        </label>
      )}
      <div class="row end spacer whole">{children}</div>
    </div>
  );
}

function coloured(json: string): ComponentChildren {
  const gaps = json.split(JSON_TOKEN);
  return json.match(JSON_TOKEN)!.map((token, at, tokens) => {
    const kind =
      tokens[at + 1] === ':' ? 'name' : token[0] === '"' ? 'string' : /\w/.test(token) && 'literal';
    return [
      gaps[at],
      kind ? (
        <span key={at} class={kind}>
          {token}
        </span>
      ) : (
        token
      ),
    ];
  });
}

interface ValueProps {
  /** As it is stored. */
  readonly value: Uint8Array;
  /** Renders the buttons. `edit` begins a draft of what is shown. */
  actions(edit: () => Draft): ComponentChildren;
}

export function Value({ value: stored, actions }: ValueProps) {
  const { value, types, damage } = useMemo(() => {
    const { bytes, value, damage } = plainView(stored);
    const all = [...typesIn(value)].join(', ');
    const types = all.length > MAX_TYPES_CHARS ? `${all.slice(0, MAX_TYPES_CHARS)}…` : all;
    return { value: bytes, types, damage };
  }, [stored]);
  const { isText, json, natural } = useMemo(() => {
    const json = value.length <= MAX_JSON_BYTES ? formatJson(textOf(value)) : undefined;
    const first = value.subarray(0, partOf(value, 'text', 0).end);
    const natural: Format = json ? 'json' : isBinary(first) ? 'hex' : 'text';
    return { isText: natural !== 'hex' || textOf(first) !== undefined, json: json && utf8(json), natural };
  }, [value]);
  const [chosen, setChosen] = useState({ format: undefined as Format | undefined, index: 0 });
  const offered = { text: isText, json: Boolean(json), hex: true };
  const format = chosen.format && offered[chosen.format] ? chosen.format : natural;
  const shown = format === 'json' && json ? json : value;
  const part = partOf(shown, format, chosen.index);
  const content = useMemo(() => {
    const bytes = shown.subarray(part.start, part.end);
    if (shown.length === 0) return <p class="empty">The value is empty.</p>;
    if (format === 'hex') return <pre class="hex">{hexRows(bytes, part.start).join('\n')}</pre>;
    const text = textOf(bytes);
    if (text === undefined)
      return (
        <p class="empty">This part is not UTF-8 text. In Hex, it begins in part {hexIndexOf(part) + 1}.</p>
      );
    const isColoured = format === 'json' && part.count === 1 && text.length <= MAX_COLOURED_CHARS;
    return (
      <pre class={format}>
        {isColoured
          ? coloured(text)
          : blocksOf(text).map((block, at) => (
              <span key={at} class="block">
                {block}
              </span>
            ))}
      </pre>
    );
  }, [shown, format, part.index]);
  return (
    <>
      <Bar
        format={format}
        offered={offered}
        part={part}
        onShow={(format, index) => setChosen({ format, index })}
      >
        {actions(() => draftOf(value, format, part.index))}
      </Bar>
      <ErrorLine error={damage} />
      {types && (
        <p class="notice">
          Types that an edit keeps: <bdi class="mono">{types}</bdi>
        </p>
      )}
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it */}
      <section class="value scrolls" aria-label="Value" tabIndex={0}>
        {content}
      </section>
    </>
  );
}

interface EditorProps {
  readonly draft: Draft;
  onChange(draft: Draft): void;
  onCancel(): void;
  /** May reject, and the editor shows why. */
  onReview(value: Uint8Array<ArrayBuffer>): Promise<void>;
}

export function Editor({ draft, onChange, onCancel, onReview }: EditorProps) {
  const { isBusy, error, run } = useAction();
  const field = useRef<HTMLTextAreaElement>(null);
  useLayoutEffect(() => {
    field.current?.setSelectionRange(0, 0);
    field.current?.focus();
  }, []);
  const review = () => run(async () => onReview(bytesOfDraft(draft)));
  const show = (format: Format, index: number) =>
    run(async () => {
      let value: Uint8Array;
      try {
        value = bytesOfDraft(draft);
      } catch (error) {
        // Text is the way out of invalid JSON.
        if (draft.format !== 'json' || format !== 'text') throw error;
        value = bytesOfDraft({ ...draft, format });
      }
      const next = draftOf(value, format, index);
      if (next.format === 'hex' && format !== 'hex') throw new Error('these bytes are not UTF-8 text');
      if (next.format !== format) throw new Error('this is not a JSON object or array of up to 32 KiB');
      onChange(next);
    });
  return (
    <>
      <Bar
        format={draft.format}
        offered={{ text: true, json: true, hex: true }}
        part={draft.part}
        onShow={show}
      >
        <Button disabled={isBusy} onClick={onCancel}>
          Discard
        </Button>
        <Button kind="primary" title="Ctrl+Enter" aria-busy={isBusy} onClick={review}>
          Review and save
        </Button>
      </Bar>
      <ErrorLine error={error} />
      <textarea
        ref={field}
        class="value"
        aria-label="Value"
        spellcheck={false}
        autocapitalize="off"
        readOnly={isBusy}
        value={draft.text}
        onInput={({ currentTarget }) => onChange({ ...draft, text: currentTarget.value })}
        onKeyDown={(event) => event.key === 'Enter' && (event.ctrlKey || event.metaKey) && review()}
      />
    </>
  );
}
