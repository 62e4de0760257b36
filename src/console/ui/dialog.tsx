/**
 * A modal form. It is open for as long as it is rendered, and then returns the focus.
 *
 * Invariant: it cannot be dismissed while its action is under way, because nothing takes a request back.
 */
import type { ComponentChildren } from 'preact';
import { useId, useLayoutEffect, useRef } from 'preact/hooks';
import { useAction } from '../hooks.tsx';
import { isInDoubt } from '../rest.tsx';
import { Button, ErrorLine } from './controls.tsx';

interface DialogProps {
  readonly title: string;
  /** The label of the button that submits. */
  readonly action: string;
  readonly isDanger?: boolean;
  readonly isWide?: boolean;
  /** The dialog closes when this resolves, and shows the error if it rejects. */
  onSubmit(fields: FormData): Promise<unknown>;
  /** Without it, the dialog cannot be dismissed. */
  readonly onClose?: () => void;
  readonly children?: ComponentChildren;
}

/** A held key must not answer a question that appeared or changed after it went down. */
function ignoreHeldKey(event: KeyboardEvent): void {
  const { repeat, key, target } = event;
  const presses = key === ' ' ? target instanceof HTMLButtonElement : key === 'Enter';
  if (repeat && presses && !(target instanceof HTMLTextAreaElement)) event.preventDefault();
}

/** Also makes a dialog modal again after it was out of the document. */
export function showModal(dialog: HTMLDialogElement): void {
  dialog.open = false;
  if (dialog.isConnected) dialog.showModal();
}

export function Dialog({ title, action, isDanger, isWide, onSubmit, onClose, children }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  const titleId = useId();
  const { isBusy, error, run } = useAction();
  // Escape is too easy to press by accident, so only Cancel discards what was typed.
  const isTypedIn = useRef(false);
  const stays = (): boolean => isBusy || isTypedIn.current;
  useLayoutEffect(() => {
    const opener = document.activeElement;
    showModal(dialog.current!);
    return () => queueMicrotask(() => opener instanceof HTMLElement && opener.focus());
  }, []);
  return (
    <dialog
      ref={dialog}
      class={isWide ? 'wide' : undefined}
      aria-labelledby={titleId}
      onInput={() => (isTypedIn.current = true)}
      onKeyDown={(event) =>
        event.key === 'Escape' && stays() ? event.preventDefault() : ignoreHeldKey(event)
      }
      onClose={() => (onClose === undefined || stays() ? dialog.current?.showModal() : onClose())}
    >
      <form
        class="stack"
        onSubmit={(event) => {
          event.preventDefault();
          const fields = new FormData(event.currentTarget);
          void run(() => onSubmit(fields).then(onClose));
        }}
      >
        <h2 id={titleId}>{title}</h2>
        {children}
        <ErrorLine error={error} />
        <div class="row end">
          {onClose && (isBusy || isInDoubt(error)) && (
            <span class="muted" role="status">
              {isBusy ? 'Under way…' : 'Cancel does not undo it.'}
            </span>
          )}
          {onClose && (
            <Button disabled={isBusy} onClick={onClose}>
              Cancel
            </Button>
          )}
          <Button type="submit" kind={isDanger ? 'danger' : 'primary'} aria-busy={isBusy}>
            {action}
          </Button>
        </div>
      </form>
    </dialog>
  );
}
