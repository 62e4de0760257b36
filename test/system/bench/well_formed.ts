/** Checks that generated charts, which embed arbitrary names and numbers, are well-formed XML. */
import * as assert from 'uvu/assert';

/** Asserts that all elements are properly nested and closed, and that no unescaped `<` or `&` remains. */
export function assertWellFormed(xml: string): void {
  const open: string[] = [];
  const rest = xml.replaceAll(
    /<(\/?)([a-z]+)((?: [a-zA-Z0-9:-]+="[^"<]*")*)(\/?)>/g,
    (_all, end, name, _attributes, empty) => {
      if (end === '/') assert.is(open.pop(), name);
      else if (empty === '') open.push(name);
      return '';
    },
  );
  assert.equal(open, []);
  assert.not.match(rest, /[<]/);
  assert.not.match(rest, /&(?!amp;|lt;|gt;|quot;)/);
}
