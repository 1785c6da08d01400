// A time series chart, drawn by uPlot. The legend has the current values as text.

import { h, setText } from "./dom.js";
import { time } from "./format.js";
import { WINDOW_MS } from "./monitor.js";

const HEIGHT = 160;
/** The shortest time that the x axis covers. */
const SHORTEST_MS = 30_000;
/** Samples further apart than this are not joined. */
const GAP_MS = 4000;

/** The plots on the page. A change of the theme does not repaint a canvas. */
const plots = new Set();
const repaint = () => plots.forEach((plot) => plot.redraw());
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", repaint);
new MutationObserver(repaint).observe(document.documentElement, { attributeFilter: ["data-theme"] });

/** The top of the y axis: a round number that is at least `max`. */
function ceiling(max, base) {
  const unit = base === 1024 ? 1024 ** Math.max(0, Math.floor(Math.log2(max) / 10)) : 1;
  const scaled = max / unit;
  const power = 10 ** Math.floor(Math.log10(scaled));
  // Between 1000 and 1024 of a unit only the next unit is left.
  const step = [1, 2, 4, 5, 8, 10].find((n) => scaled <= n * power * 1.0001) ?? 10.24;
  return step * power * unit;
}

/**
 * A chart of `series` (`name`, and `of(sample)`, its value). `format` writes a value, `floor` is
 * the least height of the axis, `base` is 1024 for bytes. A value of `null` is not drawn. A `dashed`
 * series has no area, and `counts` are whole numbers that hold until the next sample.
 */
export function chart({ title, series, format, floor = 1, base = 10, windowMs = WINDOW_MS, gapMs = GAP_MS, counts = false }) {
  const legend = series.map((_, n) => ({ swatch: h("span", { class: `swatch series-${n}` }), value: h("span", { class: "chart-value" }, "–") }));
  const pointedAt = h("span", { class: "hint" });
  const frame = h("div", { class: "chart-plot", "aria-hidden": "true" });
  const element = h("figure", { class: "card chart" },
    h("figcaption", { class: "chart-head" },
      h("div", { class: "row" }, h("h2", {}, title), pointedAt),
      h("div", { class: "legend" }, series.map((one, n) =>
        h("span", { class: "legend-item" }, legend[n].swatch, h("span", {}, one.name), legend[n].value)))),
    frame);

  /** Times in milliseconds since 1970, then the values of each series. */
  let data = [[], ...series.map(() => [])];
  let range = [Date.now() - SHORTEST_MS, Date.now()];
  let plot = null;

  function showValues() {
    const [times] = data;
    const pointed = plot?.cursor.idx ?? null;
    const index = pointed ?? (range[1] - times.at(-1) < gapMs ? times.length - 1 : null);
    legend.forEach(({ value }, n) => {
      const found = data[n + 1][index] ?? null;
      setText(value, found === null ? "–" : format(found));
    });
    setText(pointedAt, pointed === null ? "" : time(times[pointed]).slice(11, 19));
  }

  function create(width) {
    // A canvas cannot use CSS variables. uPlot calls these functions on every draw, so they follow the theme.
    const color = (n) => getComputedStyle(legend[n].swatch).backgroundColor;
    const axis = { stroke: () => getComputedStyle(frame).color, font: "11px system-ui, sans-serif", ticks: { show: false } };
    const yRange = (_, __, max) => {
      const most = Math.max(floor, max ?? 0);
      return [0, counts ? 2 * Math.ceil((most + 1) / 2) : ceiling(most, base)];
    };
    return new uPlot({
      width,
      height: HEIGHT,
      ms: 1,
      padding: [8, 24, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false }, points: { show: false } },
      scales: { x: { range: () => range }, y: { range: yRange } },
      axes: [
        { ...axis, size: 22, space: 80, grid: { show: false }, values: (_, ticks, __, ___, step) => ticks.map((at) => time(at).slice(11, step < 60_000 ? 19 : 16)) },
        {
          ...axis,
          size: 72,
          grid: { stroke: () => getComputedStyle(element).borderTopColor, width: 1 },
          splits: (_, __, ___, max) => [0, max / 2, max],
          values: (_, ticks) => ticks.map((value) => format(value)),
        },
      ],
      series: [{}, ...series.map(({ dashed }, n) => ({
        stroke: () => color(n),
        fill: dashed ? undefined : () => color(n).replace(")", ", 0.1)"),
        dash: dashed ? [5, 4] : undefined,
        width: 1.75,
        points: { show: false },
        paths: counts ? uPlot.paths.stepped({ align: 1 }) : uPlot.paths.linear(),
      }))],
      hooks: { setCursor: [showValues] },
    }, data, frame);
  }

  // The width is 0 once the chart has left the page, and uPlot must then remove its listeners from the window.
  new ResizeObserver(([{ contentRect: { width } }]) => {
    if (width === 0) {
      plots.delete(plot);
      plot?.destroy();
      plot = null;
    } else if (plot === null) {
      plot = create(width);
      plots.add(plot);
    } else plot.setSize({ width, height: HEIGHT });
  }).observe(frame);

  return {
    element,
    /** Shows these samples, oldest first. `now` is the current time on the clock of their `at`. */
    update(samples, now) {
      const end = Date.now();
      data = [[], ...series.map(() => [])];
      const add = (at, valueOf) => {
        data[0].push(end - (now - at));
        series.forEach((one, n) => data[n + 1].push(valueOf(one)));
      };
      samples.forEach((sample, n) => {
        if (n !== 0 && gapMs < sample.at - samples[n - 1].at) add(sample.at - 1, () => null);
        add(sample.at, (one) => one.of(sample));
      });
      range = [end - Math.min(windowMs, Math.max(SHORTEST_MS, end - (data[0][0] ?? end))), end];
      plot?.setData(data);
      showValues();
    },
  };
}
