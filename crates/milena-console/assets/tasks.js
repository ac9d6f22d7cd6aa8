// Sections specific to Streams groups: tasks and missing topics.

import { line } from "./format.js";
import { h } from "./dom.js";
import { table } from "./parts.js";

const names = (all) => (all.length ? line(all.join(", ")) : "–");

export function missingTopics({ streams }) {
  if (!streams?.missingTopics.length) return null;
  return h("p", { class: "warn", key: "missing topics" }, "No task is assigned until these topics exist: ", names(streams.missingTopics));
}

export function tasks({ streams }) {
  if (!streams?.tasks.length) return null;
  const columns = [
    { name: "Task", cell: ({ id }) => line(id) },
    { name: "Topics", wide: true, cell: ({ topics }) => names(topics) },
    { name: "Active", grow: true, cell: ({ active }) => (active === null ? h("span", { class: "dim" }, "none") : line(active)) },
    { name: "Standby", wide: true, cell: ({ standby }) => names(standby) },
    { name: "Warm-up", wide: true, cell: ({ warmup }) => names(warmup) },
  ];
  return h(
    "section",
    { key: "tasks" },
    h("h2", null, "Tasks"),
    table("Tasks", columns, streams.tasks, ({ id }) => id),
  );
}
