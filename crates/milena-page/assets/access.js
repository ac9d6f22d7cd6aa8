// Access view: users, ACLs, and what a principal may do.
import { get, post } from "./api.js";
import { ask, field as dialogField, text } from "./changes.js";
import { h } from "./dom.js";
import { count, line } from "./format.js";
import { changeButton, choice, field, pages, search, table, tabs } from "./parts.js";
import { go, link } from "./place.js";

const ROWS_PER_PAGE = 50;
const OPERATIONS = ["read", "write", "create", "delete", "alter", "describe", "describe-configs", "alter-configs", "idempotent-write", "cluster-action", "two-phase-commit", "all"];
const TABS = [
  { name: "Users", route: "users", render: renderUsers },
  { name: "ACLs", route: "acls", render: renderAcls },
  { name: "Permissions", route: "permissions", render: renderPermissions },
];

const tabAt = (path) => TABS.find((tab) => tab.route === path[1]) ?? TABS[0];
const principalLink = ({ principal }) => h("a", { href: link(["access", "permissions"], { principal }), "data-row": true }, line(principal));
const resourceText = ({ kind, name, pattern }) => (kind === "cluster" ? kind : `${kind}/${name}${pattern === "literal" ? "" : "*"}`);
const userName = (principal) => principal.trim().replace(/^User:/, "");
const actionColumn = (cell) => ({ name: h("span", { class: "unseen" }, "Actions"), cell });
const smallButton = (name, onclick) => h("button", { type: "button", class: "small", onclick }, name);

export const access = {
  title: () => "Access",
  every: () => 10,
  async load({ path, query }, signal) {
    const { route } = tabAt(path);
    if (route === "permissions") return query.principal ? get(route, query, signal) : {};
    return get(route, { search: query.search, from: (query.page ?? 0) * ROWS_PER_PAGE, count: ROWS_PER_PAGE }, signal);
  },
  render(data, { path, query }, session) {
    return [
      h("h1", null, "Access"),
      tabs("Access views", TABS.map((tab) => [tab.name, link(["access", tab.route]), tab === tabAt(path)])),
      data.isEnforced === false && h("p", { class: "warn" }, "Authorization is disabled, so every client may do everything. Set spec.authorization to enable it."),
      tabAt(path).render(data, session, query),
    ];
  },
};

function renderUsers({ rows, found }, session) {
  const columns = [
    { name: "Principal", grow: true, cell: principalLink },
    { name: "Password", cell: ({ mechanisms }) => mechanisms.join(", ") || "–" },
    { name: "ACLs", number: true, cell: ({ acls }) => count(acls) },
    session.changes && actionColumn(({ principal, mechanisms }) => mechanisms.length > 0 && smallButton("Remove password", () => removePassword(principal))),
  ].filter(Boolean);
  return [
    h("div", { class: "tools", key: "tools" }, search("Search users"), changeButton(session, "Set password", setPassword)),
    rows.length ? table("Users", columns, rows, ({ principal }) => principal, { stacked: true }) : h("p", { class: "empty" }, "No users found."),
    pages(found, ROWS_PER_PAGE),
  ];
}

function renderAcls({ rows, found, isEnforced }, session) {
  const columns = [
    { name: "Principal", cell: principalLink },
    { name: "Permission", cell: ({ allowed }) => (allowed ? "allow" : h("b", { class: "bad" }, "deny")) },
    { name: "Operation", cell: ({ operation }) => operation },
    { name: "Resource", grow: true, cell: (acl) => line(resourceText(acl)) },
    { name: "Host", cell: ({ host }) => line(host) },
    session.changes && actionColumn((acl) => smallButton("Remove", () => removeAcl(acl))),
  ].filter(Boolean);
  return [
    h("div", { class: "tools", key: "tools" }, search("Search ACLs"), isEnforced && changeButton(session, "New ACL", createAcl)),
    rows.length ? table("ACLs", columns, rows, (acl) => JSON.stringify(acl), { stacked: true }) : h("p", { class: "empty" }, "No ACLs found."),
    pages(found, ROWS_PER_PAGE),
  ];
}

function renderPermissions({ resources, isSuperUser, allowEveryone, usesRbac }, session, { principal = "", groups = "" }) {
  const onsubmit = (event) => {
    event.preventDefault();
    go(link(["access", "permissions"], Object.fromEntries(new FormData(event.currentTarget))));
  };
  const form = h(
    "form",
    { class: "tools", key: "tools", onsubmit },
    field("Principal", text("principal", { value: principal, required: true, placeholder: "User:alice" })),
    field("OAuth groups", text("groups", { value: groups, placeholder: "billing, support" })),
    h("button", null, "Show permissions"),
  );
  if (!resources) return form;
  if (isSuperUser) return [form, h("p", { class: "warn" }, "This principal is a super user and may do everything.")];
  const columns = [
    { name: "Resource", cell: (row) => line(resourceText(row)) },
    { name: "Host", cell: ({ host }) => line(host) },
    { name: "May", grow: true, cell: ({ allowed }) => allowed.join(", ") || "–" },
    { name: "May not", cell: ({ denied }) => denied.join(", ") || "–" },
  ];
  return [
    form,
    resources.length ? table("Permissions", columns, resources, (row) => JSON.stringify(row), { stacked: true }) : h("p", { class: "empty" }, "No ACL applies to this principal."),
    allowEveryone && h("p", { class: "warn" }, "Everyone may also use the resources that no ACL mentions (allow.everyone.if.no.acl.found)."),
    usesRbac && h("p", { class: "warn" }, "Kubernetes RBAC can allow a ServiceAccount more. Check with kubectl auth can-i --list."),
  ];
}

function createAcl() {
  const select = (name, values) => choice(name, values.map((value) => [value, value]));
  const fields = [
    dialogField("Principal", text("principal", { required: true }), "User:alice, Group:billing, or User:* for everyone"),
    dialogField("Permission", select("permission", ["allow", "deny"])),
    dialogField("Operation", select("operation", OPERATIONS)),
    dialogField("Resource type", select("kind", ["topic", "group", "transactional-id", "cluster"])),
    dialogField("Resource name", text("resource"), "A name, a prefix such as orders-*, or * for all"),
    dialogField("Host", text("host", { value: "*", required: true })),
  ];
  ask("New ACL", "Create ACL", fields, async ({ principal, permission, operation, kind, resource, host }) => {
    const name = kind === "cluster" ? "kafka-cluster" : resource.trim();
    const target = /.\*$/.test(name) ? { pattern: "prefixed", name: name.slice(0, -1) } : { pattern: "literal", name };
    await post("acls", { acl: { principal: principal.trim(), allowed: permission === "allow", operation, kind, host: host.trim(), ...target } });
  });
}

function removeAcl(acl) {
  const rule = `${acl.principal} ${acl.allowed ? "may" : "may not"} ${acl.operation} ${resourceText(acl)}`;
  ask("Remove this ACL?", "Remove ACL", h("p", null, line(rule)), async () => {
    await post("acls", { acl, remove: true });
  });
}

function setPassword() {
  const fields = [
    dialogField("User name", text("user", { required: true })),
    dialogField("New password", text("password", { type: "password", required: true, autocomplete: "new-password" })),
  ];
  ask("Set password", "Save password", fields, async ({ user, password }) => {
    await post("users", { action: "set", name: userName(user), password });
  });
}

function removePassword(principal) {
  ask("Remove this password?", "Remove", h("p", null, line(principal), " will keep its ACLs."), async () => {
    await post("users", { action: "remove", name: userName(principal) });
  });
}
