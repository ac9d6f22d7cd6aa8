// Connectors view: the state and errors of each KafkaConnector.
import { get, post } from "./api.js";
import { ask } from "./changes.js";
import { h } from "./dom.js";
import { count, line, many } from "./format.js";
import { readOnlyHint, table } from "./parts.js";

const TASK_COLUMNS = [
  { name: "Task", cell: ({ id }) => id },
  { name: "State", cell: ({ state }) => h("span", { class: state === "FAILED" && "bad" }, state) },
  { name: "Worker", grow: true, cell: ({ worker }) => line(worker) },
];

export const connectors = {
  title: () => "Connectors",
  every: () => 5,
  load: (place, signal) => get("connectors", {}, signal),
  render({ connectors: all }, place, session) {
    return [
      h("h1", null, "Connectors ", h("span", { class: "dim" }, count(all.length))),
      all.length === 0 && h("p", { class: "empty" }, "No KafkaConnector in this cluster's namespace uses it."),
      all.length > 0 && !session.changes && readOnlyHint(),
      all.map((connector) => renderConnector(connector, session)),
    ];
  },
};

function renderConnector({ name, connect, class: className, state, ready, tasks, lag, restarts }, session) {
  const facts = [className, `on ${connect}`, state, lag !== null && `lag ${count(lag)}`, restarts && many(restarts, "automatic restart")];
  return h(
    "section",
    { key: name, "aria-label": name },
    h("h2", null, name),
    h("p", { class: "dim" }, line(facts.filter(Boolean).join(" · "))),
    ready && h("p", { class: ready.status === "True" ? "good" : "warn" }, `${ready.reason}: `, line(ready.message)),
    tasks.length > 0 && table(`Tasks of ${name}`, TASK_COLUMNS, tasks, ({ id }) => id, { stacked: true }),
    tasks.map(({ id, error }) => error && h("p", { class: "bad" }, `Task ${id}: `, line(error))),
    session.changes && h("div", { class: "tools", key: "tools" }, h("button", { type: "button", onclick: () => restart(name) }, "Restart")),
  );
}

function restart(connector) {
  ask(`Restart ${connector}?`, "Restart connector", h("p", null, "The connector and all its tasks resume from their committed offsets."), async () => {
    await post("restart", { connector });
  });
}
