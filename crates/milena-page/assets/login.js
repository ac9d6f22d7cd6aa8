// The forms by which people log in: one for each kind of credentials that the cluster takes.

import { logInWithPassword, logInWithToken } from "./api.js";
import { h } from "./dom.js";
import { field } from "./parts.js";

/// `ways` has `token` and `password`; `enter` is called once credentials are given.
export function loginForm(ways, enter) {
  const submit = (event) => {
    event.preventDefault();
    const { username = "", password, token = "" } = Object.fromEntries(new FormData(event.currentTarget));
    if (token.trim()) logInWithToken(token.replace(/\s/g, ""));
    else if (username.trim()) logInWithPassword(username.trim(), password);
    // What was refused is not to stand in the way of the next try.
    for (const secret of event.currentTarget.querySelectorAll("[type=password]")) secret.value = "";
    enter();
  };
  const required = !(ways.token && ways.password);
  return h(
    "form",
    { class: "login", key: "login", onsubmit: submit },
    h("h1", null, "Log in"),
    h("p", null, "This cluster shows each person what their rights let them see."),
    ways.password && [
      field("Name", h("input", { name: "username", autocomplete: "username", autocapitalize: "none", spellcheck: "false", required })),
      field("Password", h("input", { name: "password", type: "password", autocomplete: "current-password", required })),
    ],
    ways.token && [
      h("p", null, ways.password && "Or with a token. ", "A token of a ServiceAccount comes from"),
      h("pre", null, "kubectl create token NAME --audience milena"),
      field("Token", h("input", { name: "token", type: "password", autocomplete: "off", pattern: "[ -~]+", title: "A token has ASCII characters alone", required })),
    ],
    ways.token || ways.password
      ? [h("button", { class: "main" }, "Log in"), h("p", { class: "dim" }, "You stay logged in in this tab, until you close it.")]
      : h("p", { class: "warn" }, "Its listeners take client certificates alone, which a page cannot show. Add a listener for passwords or tokens, or use the command milena."),
  );
}
