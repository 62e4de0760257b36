/** Reads `/metrics` of a node, as Prometheus does. */
export class Scrape {
  readonly text: string;
  /** Sample values, keyed by name and labels exactly as they appear in the text. */
  readonly values: ReadonlyMap<string, number>;

  constructor(text: string) {
    this.text = text;
    const lines = text.split('\n').filter((line) => line !== '' && !line.startsWith('#'));
    this.values = new Map(
      lines.map((line) => [
        line.slice(0, line.lastIndexOf(' ')),
        Number(line.slice(line.lastIndexOf(' ')).replace('Inf', 'Infinity')),
      ]),
    );
  }

  static async of(address: string): Promise<Scrape> {
    const answer = await fetch(`http://${address}/metrics`);
    if (answer.status !== 200) throw new Error(`${answer.status} ${await answer.text()}`);
    return new Scrape(await answer.text());
  }

  /** Returns NaN if the sample is missing. */
  value(name: string): number {
    return this.values.get(name) ?? Number.NaN;
  }

  /** Sums all samples of a metric family. */
  sum(family: string): number {
    let sum = 0;
    for (const [name, value] of this.values) if (name.split('{')[0] === family) sum += value;
    return sum;
  }

  /** Returns the help text, type and label names of each metric family. */
  families(): Map<string, { readonly help: string; readonly type: string; readonly labels: string[] }> {
    const families = new Map<string, { help: string; type: string; labels: string[] }>();
    for (const [, name = '', help = '', type = ''] of this.text.matchAll(
      /^# HELP (\S+) (.*)\n# TYPE \S+ (\w+)$/gm,
    ))
      families.set(name, { help, type, labels: this.#labelsOf(name, type) });
    return families;
  }

  #labelsOf(family: string, type: string): string[] {
    const first = type === 'histogram' ? `${family}_count{` : `${family}{`;
    const sample = [...this.values.keys()].find((name) => name.startsWith(first)) ?? '';
    return [...sample.matchAll(/(\w+)="/g)].map(([, label = '']) => label);
  }
}
