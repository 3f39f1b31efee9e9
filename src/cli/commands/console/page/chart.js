// A chart of reads and writes over the last minutes.

import { element, fill } from "./dom.js";
import { decimal } from "./format.js";

/** The widths of the time axis. A chart begins with the shortest, so that its first points are not lost in a corner. */
export const SPANS_MS = [60_000, 120_000, 300_000, 600_000];
const HEIGHT = 220;
const MARGIN = { left: 38, right: 2, top: 16, bottom: 24 };
const SERIES = ["reads", "writes"];

function shape(tag, attributes, ...children) {
  const created = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) created.setAttribute(name, value);
  created.append(...children);
  return created;
}

/** Returns a round number that is at least `value`, and whose half is round, too. */
function axisMaximum(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 3, 4, 6, 8, 10].map((step) => step * power).find((round) => round >= value);
}

/** Returns the outline of one series. It has gaps where a point has no value. */
function outline(points, series, x, y) {
  const step = (point, index) => {
    if (point[series] === undefined) return "";
    const place = `${x(point.at).toFixed(1)} ${y(point[series]).toFixed(1)}`;
    return points[index - 1]?.[series] === undefined ? `M${place}h0` : `L${place}`;
  };
  return points.map(step).join("");
}

/** Draws points `{at, reads, writes}` into a figure. */
export function drawChart(figure, title, points) {
  const last = points.at(-1) ?? { at: 0 };
  const span = SPANS_MS.find((one) => one >= last.at - (points[0]?.at ?? 0)) ?? SPANS_MS.at(-1);
  const maximum = axisMaximum(Math.max(1, ...points.flatMap((point) => SERIES.map((series) => point[series] ?? 0))));

  const width = Math.max(figure.clientWidth - 32, 200);
  const [left, right, bottom] = [MARGIN.left, width - MARGIN.right, HEIGHT - MARGIN.bottom];
  const x = (at) => right - ((last.at - at) / span) * (right - left);
  const y = (value) => bottom - (value / maximum) * (bottom - MARGIN.top);
  const label = (text, atX, atY, anchor) => shape("text", { x: atX, y: atY, "text-anchor": anchor }, text);

  const grid = [0, maximum / 2, maximum].flatMap((value) => [
    shape("line", { x1: left, x2: right, y1: y(value), y2: y(value) }),
    label(value.toLocaleString("en-US", { notation: "compact" }), left - 8, y(value) + 4, "end"),
  ]);
  const times = [label(`${span / 60_000} min ago`, left, HEIGHT - 6, "start"), label("now", right, HEIGHT - 6, "end")];
  const lines = SERIES.map((series) => shape("path", { class: series, d: outline(points, series, x, y) }));

  const legend = (series) =>
    element("span", { class: `legend ${series}` }, `${series} `, element("b", {}, last[series] === undefined ? "–" : decimal(last[series])));
  fill(
    figure,
    element("figcaption", {}, element("h2", {}, title), SERIES.map(legend)),
    shape("svg", { class: "chart", role: "img", "aria-label": title }, ...grid, ...times, ...lines),
  );
}
