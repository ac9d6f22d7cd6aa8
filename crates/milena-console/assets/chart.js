// Chart of recent inbound and outbound throughput.

import { bytes, clock } from "./format.js";
import { h } from "./dom.js";

// Time span of the chart.
const CHART_SECONDS = 600;

/// Rounds up to a power of two, so that small fluctuations do not rescale the chart.
function round(number) {
  return 2 ** Math.ceil(Math.log2(number));
}

/// Renders `traffic`: `in` and `out` are bytes per second, newest last, sampled every `seconds`.
export function chart(traffic) {
  const { seconds, in: taken, out: given } = traffic;
  const points = CHART_SECONDS / seconds;
  // Align the newest sample with the right edge of the chart. A broker that just started has too few samples
  // to fill the width.
  const first = points - taken.length;
  const top = round(Math.max(1000, ...taken, ...given));
  const x = (index) => ((first + index) / (points - 1)) * 100;
  const y = (value) => 100 - (value / top) * 100;
  const path = (values) => values.map((value, index) => `${index ? "L" : "M"}${x(index).toFixed(2)} ${y(value).toFixed(2)}`).join("");
  const last = (values) => bytes(values.at(-1) ?? 0);

  const read = (event) => {
    const plot = event.currentTarget;
    const box = plot.getBoundingClientRect();
    const index = Math.round(((event.clientX - box.left) / box.width) * (points - 1)) - first;
    if (taken[index] === undefined) return;
    const when = clock(new Date(Date.now() - (taken.length - 1 - index) * seconds * 1000));
    plot.querySelector(".cursor").style.left = `${x(index)}%`;
    plot.querySelector(".reading").textContent = `${when}  in ${bytes(taken[index])}/s  out ${bytes(given[index])}/s`;
  };
  return h(
    "figure",
    { class: "chart", role: "img", "aria-label": `Bytes per second: in ${last(taken)}, out ${last(given)}` },
    h(
      "figcaption",
      null,
      h("span", { class: "in" }, "In ", h("b", null, `${last(taken)}/s`)),
      h("span", { class: "out" }, "Out ", h("b", null, `${last(given)}/s`)),
    ),
    h(
      "div",
      { class: "plot", onpointermove: read },
      h(
        "svg",
        { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" },
        h("path", { class: "grid", d: "M0 0H100M0 50H100M0 100H100" }),
        taken.length > 1 && [
          h("path", { class: "in area", d: `${path(taken)}L100 100L${x(0)} 100Z` }),
          h("path", { class: "in", d: path(taken) }),
          h("path", { class: "out", d: path(given) }),
        ],
      ),
      h("span", { class: "scale" }, `${bytes(top)}/s`),
      h("span", { class: "scale half" }, `${bytes(top / 2)}/s`),
      h("span", { class: "cursor" }),
      h("span", { class: "reading" }),
    ),
    h("div", { class: "axis dim" }, h("span", null, `${CHART_SECONDS / 60} minutes ago`), h("span", null, "now")),
  );
}
