// Sections specific to share groups: in-flight records and dead letters.

import { count, line, zonedTime } from "./format.js";
import { h } from "./dom.js";
import { link } from "./place.js";
import { table } from "./parts.js";
import { linkToRecord } from "./record.js";

// Maximum number of rows in a share group's table of in-flight records. Those with the most deliveries come
// first.
const SHOWN_IN_FLIGHT = 50;

const STATES = { acquired: "acquired", available: "awaiting redelivery", archiving: "archiving", archived: "archived" };

const recordLink = ({ topic, partition }, first, last) =>
  h("a", { href: linkToRecord(topic, partition, first), "data-row": true }, `${topic}-${partition}: ${first}${last > first ? `–${last}` : ""}`);

export function deliveries(told) {
  return told.kind === "share" && [inFlight(told), told.deadLetters && deadLetters(told.deadLetters)];
}

function inFlight({ progress, members }) {
  const all = progress.flatMap((at) => (at.inFlight ?? []).filter(({ state }) => state in STATES).map((records) => ({ ...records, at })));
  all.sort((one, other) => other.deliveries - one.deliveries);
  const holder = (member) => members.find(({ id }) => id === member)?.client ?? member;
  const columns = [
    { name: "Records", cell: ({ at, first, last }) => recordLink(at, first, last) },
    { name: "State", cell: ({ state }) => STATES[state] },
    { name: "Deliveries", number: true, cell: ({ deliveries: times }) => h("span", { class: times > 1 && "warn" }, count(times)) },
    { name: "Acquired by", grow: true, wide: true, cell: ({ member }) => (member === null ? "–" : line(holder(member))) },
  ];
  const keyOf = ({ at, first }) => `${at.topic}-${at.partition}-${first}`;
  return h(
    "section",
    { key: "in flight" },
    h("h2", null, "In flight"),
    all.length ? table("Records in flight", columns, all.slice(0, SHOWN_IN_FLIGHT), keyOf) : h("p", { class: "dim" }, "No record is in flight."),
    all.length > SHOWN_IN_FLIGHT && h("p", { class: "dim" }, `${count(all.length - SHOWN_IN_FLIGHT)} more rows with the same or a lower delivery count are not shown.`),
  );
}

function deadLetters({ topic, newest, problem }) {
  const columns = [
    { name: "Record", cell: (letter) => recordLink(letter, letter.offset, letter.offset) },
    { name: "Deliveries", number: true, cell: ({ deliveries: times }) => count(times) },
    { name: "Time", wide: true, cell: ({ time }) => (time === null ? "–" : zonedTime(time)) },
    { name: "Reason", grow: true, cell: ({ reason }) => line(reason ?? "–") },
  ];
  const nothing = "No dead letters among the topic's newest records.";
  const none = problem ? `The topic cannot be read: ${line(problem)}` : nothing;
  return h(
    "section",
    { key: "dead letters" },
    h("h2", null, "Dead letters in ", h("a", { href: link(["topics", topic]) }, line(topic))),
    newest.length ? table("Dead letters", columns, newest, (letter) => String(newest.indexOf(letter))) : h("p", { class: "dim" }, none),
  );
}
