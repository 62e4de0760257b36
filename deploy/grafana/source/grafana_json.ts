/**
 * Converts dashboards to the JSON that Grafana 9 and later import.
 *
 * Invariants:
 * - The JSON contains no data source or installation ids. The user selects the data source through a
 *   variable.
 * - Panels do not overlap, and they fill Grafana's 24 columns.
 * - The output is deterministic.
 */
import type { Dashboard, Panel, Row, Threshold } from './dashboard.ts';

const COLUMNS = 24;
const NUMBER_HEIGHT = 4;
const LINES_HEIGHT = 8;
const LINES_WIDTH = 12;
const ROW_TITLE_HEIGHT = 1;
/** The schema version of Grafana 9.0. Later versions migrate it. */
const SCHEMA_VERSION = 36;

type Json = string | number | boolean | null | readonly Json[] | { readonly [name: string]: Json };

export interface GridPosition {
  readonly x: number;
  readonly y: number;
  readonly w: number;
  readonly h: number;
}

const DATA_SOURCE = { type: 'prometheus', uid: '$datasource' };

function variable(name: string, label: string, query: string, extra: Record<string, Json>): Json {
  return {
    name,
    label,
    type: 'query',
    datasource: DATA_SOURCE,
    definition: query,
    query: { query, refId: name },
    // Refresh when the time range changes, because the set of nodes varies over time.
    refresh: 2,
    sort: 1,
    ...extra,
  };
}

const ALL = { selected: true, text: 'All', value: '$__all' };

const VARIABLES: readonly Json[] = [
  { name: 'datasource', label: 'Data source', type: 'datasource', query: 'prometheus', refresh: 1 },
  // Many installations have no `cluster` label. `.*` also matches series without it.
  variable('cluster', 'Cluster', 'label_values(kvorum_up, cluster)', {
    includeAll: true,
    allValue: '.*',
    current: ALL,
  }),
  variable('job', 'Job', 'label_values(kvorum_up{cluster=~"$cluster"}, job)', {}),
  variable('instance', 'Node', 'label_values(kvorum_up{cluster=~"$cluster", job=~"$job"}, instance)', {
    includeAll: true,
    multi: true,
    allValue: '.*',
    current: ALL,
  }),
];

function thresholds(steps: readonly Threshold[] | undefined): Json {
  const list = steps ?? [{ from: 0, color: 'text' }];
  // The first threshold has no lower bound.
  return {
    mode: 'absolute',
    steps: list.map(({ from, color }, at) => ({ color, value: at === 0 ? null : from })),
  };
}

function fieldDefaults(panel: Panel): Record<string, Json> {
  const { unit, texts = {} } = panel;
  const options = Object.fromEntries(
    Object.entries(texts).map(([value, text], index) => [value, { index, text }]),
  );
  const mappings = Object.keys(texts).length > 0 ? [{ type: 'value', options }] : [];
  return { unit, mappings, thresholds: thresholds(panel.thresholds) };
}

function linesPanel(panel: Panel): Record<string, Json> {
  const custom = {
    drawStyle: 'line',
    lineInterpolation: 'linear',
    lineWidth: 1,
    fillOpacity: 8,
    showPoints: 'never',
    spanNulls: false,
  };
  return {
    type: 'timeseries',
    fieldConfig: {
      defaults: {
        ...fieldDefaults(panel),
        color: { mode: 'palette-classic' },
        custom,
        ...(panel.scaleFromData !== true && { min: 0 }),
      },
      overrides: [],
    },
    options: {
      legend: { displayMode: 'list', placement: 'bottom', showLegend: true, calcs: [] },
      tooltip: { mode: 'multi', sort: 'desc' },
    },
  };
}

function numberPanel(panel: Panel): Record<string, Json> {
  return {
    type: 'stat',
    fieldConfig: { defaults: { ...fieldDefaults(panel), color: { mode: 'thresholds' } }, overrides: [] },
    options: {
      colorMode: 'value',
      graphMode: 'none',
      justifyMode: 'auto',
      orientation: 'auto',
      reduceOptions: { calcs: ['lastNotNull'], fields: '', values: false },
      textMode: 'value',
    },
  };
}

function panelJson(panel: Panel, id: number, gridPos: GridPosition): Json {
  const isNumber = panel.kind === 'number';
  return {
    id,
    title: panel.title,
    description: panel.description,
    gridPos: { ...gridPos },
    datasource: DATA_SOURCE,
    targets: panel.queries.map(({ expr, legend }, at) => ({
      refId: String.fromCharCode(65 + at),
      datasource: DATA_SOURCE,
      expr,
      legendFormat: legend,
      ...(isNumber ? { instant: true, range: false } : { instant: false, range: true }),
    })),
    ...(isNumber ? numberPanel(panel) : linesPanel(panel)),
  };
}

/**
 * Positions a row's panels from `top` down. Stat panels share one line. Charts come in pairs, and an unpaired
 * last chart takes the full width.
 */
function layOut(panels: readonly Panel[], top: number): { places: GridPosition[]; bottom: number } {
  const numbers = panels.filter(({ kind }) => kind === 'number').length;
  const numberWidth = numbers === 0 ? 0 : Math.floor(COLUMNS / numbers);
  const places: GridPosition[] = [];
  let [x, y, height] = [0, top, 0];
  for (const [at, { kind }] of panels.entries()) {
    const h = kind === 'number' ? NUMBER_HEIGHT : LINES_HEIGHT;
    if (x >= COLUMNS || (height !== 0 && h !== height)) {
      y += height;
      x = 0;
    }
    const isFullWidth = x === 0 && at === panels.length - 1;
    const linesWidth = isFullWidth ? COLUMNS : LINES_WIDTH;
    const w = kind === 'number' ? numberWidth : linesWidth;
    places.push({ x, y, w, h });
    height = h;
    x += w;
  }
  return { places, bottom: y + height };
}

function rowsJson(rows: readonly Row[]): Json[] {
  const panels: Json[] = [];
  let y = 0;
  for (const row of rows) {
    const gridPos = { x: 0, y, w: COLUMNS, h: ROW_TITLE_HEIGHT };
    panels.push({
      id: panels.length + 1,
      type: 'row',
      title: row.title,
      collapsed: false,
      gridPos,
      panels: [],
    });
    const { places, bottom } = layOut(row.panels, y + ROW_TITLE_HEIGHT);
    for (const [at, panel] of row.panels.entries())
      panels.push(panelJson(panel, panels.length + 1, places[at]!));
    y = bottom;
  }
  return panels;
}

/** Returns the contents of a dashboard's JSON file. */
export function grafanaJson(dashboard: Dashboard): string {
  const json: Json = {
    // Grafana assigns the id. The stable uid lets a new import replace the old dashboard.
    id: null,
    uid: `kvorum-${dashboard.name}`,
    title: dashboard.title,
    description: dashboard.description,
    tags: ['kvorum'],
    schemaVersion: SCHEMA_VERSION,
    version: 1,
    editable: true,
    graphTooltip: 1,
    refresh: '30s',
    time: { from: 'now-1h', to: 'now' },
    timezone: 'browser',
    annotations: { list: [] },
    links: [
      {
        type: 'dashboards',
        title: 'Kvorum',
        tags: ['kvorum'],
        icon: 'external link',
        tooltip: '',
        url: '',
        asDropdown: false,
        includeVars: true,
        keepTime: true,
        targetBlank: false,
      },
    ],
    templating: { list: VARIABLES },
    panels: rowsJson(dashboard.rows),
  };
  return `${JSON.stringify(json, undefined, 2)}\n`;
}
