// Clients view: connections, open transactions and quotas.

import { get } from "./api.js";
import { changeQuota } from "./changes.js";
import { TIME_ZONE, bytes, count, duration, line, time } from "./format.js";
import { h } from "./dom.js";
import { link } from "./place.js";
import { changeButton, pages, search, table, tabs } from "./parts.js";

const CONNECTIONS_PER_PAGE = 50;
const CLIENT_TABS = [
  { name: "Connected", path: ["clients"], show: connections },
  { name: "Open transactions", path: ["clients", "transactions"], show: transactions },
  { name: "Quotas", path: ["clients", "quotas"], show: quotas },
];

const tabAt = (path) => CLIENT_TABS.find((tab) => tab.path[1] === path[1]) ?? CLIENT_TABS[0];

export const clients = {
  title: () => "Clients",
  every: () => 3,

  async load({ path, query: { search: text, sort, up, page = 0 } }, signal) {
    try {
      return await get(tabAt(path).path.at(-1), { search: text, sort, up, from: page * CONNECTIONS_PER_PAGE, count: CONNECTIONS_PER_PAGE }, signal);
    } catch (error) {
      // Show a 403 inside the tab instead of failing the whole view, because the user may be authorized for
      // the other tabs.
      if (error.status === 403) return { refusal: error.message };
      throw error;
    }
  },

  render(told, { path, query }, session) {
    return [
      h("h1", null, "Clients"),
      tabs("Client views", CLIENT_TABS.map((tab) => [tab.name, link(tab.path), tab === tabAt(path)])),
      told.refusal ? h("p", { class: "empty" }, `Not authorized: ${told.refusal}`) : tabAt(path).show(told, query, session),
    ];
  },
};

function connections({ clients: rows, found }, { sort = "since", up = "1" }) {
  const columns = [
    { name: "Client", sort: "client", grow: true, cell: ({ client }) => h("span", { tabindex: "-1", "data-row": true }, line(client || "–")) },
    { name: "Address", sort: "address", cell: ({ address }) => address },
    { name: "Principal", sort: "login", cell: ({ login }) => line(login) },
    { name: `Since (${TIME_ZONE})`, sort: "since", cell: ({ since }) => time(since).slice(0, 19) },
    { name: "Software", wide: true, cell: ({ software }) => line(software ?? "–") },
    { name: "Broker", number: true, cell: ({ broker }) => broker },
  ];
  return [
    h("div", { class: "tools", key: "tools" }, search("Search clients")),
    rows.length
      ? table("Connections", columns, rows, ({ broker, listener, address }) => `${broker} ${listener} ${address}`, { order: sort, descending: up === "0", stacked: true })
      : h("p", { class: "empty" }, "No client ID, address or principal matches the search."),
    pages(found, CONNECTIONS_PER_PAGE),
  ];
}

function transactions({ transactions: rows }) {
  if (!rows.length) return h("p", { class: "empty" }, "No transaction is open.");
  const columns = [
    { name: "Transactional ID", cell: ({ transactionalId }) => line(transactionalId) },
    { name: "State", cell: ({ state }) => state },
    { name: "Open for", number: true, cell: ({ start }) => duration(start && Date.now() - start) },
    { name: "Timeout", number: true, cell: ({ timeout }) => duration(timeout) },
    { name: "Partitions", grow: true, cell: ({ partitions }) => Object.entries(partitions).map(([topic, numbers]) => `${topic}:${numbers}`).join(" ") },
  ];
  return h("section", null, table("Open transactions", columns, rows, ({ transactionalId }) => transactionalId, { stacked: true }));
}

function quotas(told, query, session) {
  const rows = told.quotas.flatMap(({ of, limits }) => Object.entries(limits).map(([name, value]) => ({ of, name, value })));
  const columns = [
    { name: "Entity", grow: true, cell: ({ of }) => line(of) },
    { name: "Limit", cell: ({ name }) => name },
    { name: "Value", number: true, cell: ({ name, value }) => (name.endsWith("byte_rate") ? `${bytes(value)}/s` : count(value)) },
    session.changes && {
      name: h("span", { class: "unseen" }, "Edit"),
      cell: (quota) => h("button", { type: "button", class: "small", "data-row": true, onclick: () => changeQuota(quota) }, "Edit"),
    },
  ].filter(Boolean);
  return [
    h("div", { class: "tools", key: "tools" }, changeButton(session, "New quota", () => changeQuota())),
    rows.length ? table("Quotas", columns, rows, ({ of, name }) => `${name} ${of}`, { stacked: true }) : h("p", { class: "empty" }, "No quotas are configured."),
  ];
}
