/** Renders a Markdown table with aligned columns, matching the project's formatter. */
export function markdownTable(rows: readonly (readonly string[])[]): string {
  const [heading = []] = rows;
  const widths = heading.map((_, at) => Math.max(3, ...rows.map((row) => (row[at] ?? '').length)));
  const lineOf = (cells: readonly string[]): string =>
    `| ${widths.map((width, at) => (cells[at] ?? '').padEnd(width)).join(' | ')} |`;
  const rule = lineOf(widths.map((width) => '-'.repeat(width)));
  return [lineOf(heading), rule, ...rows.slice(1).map(lineOf)].join('\n');
}
