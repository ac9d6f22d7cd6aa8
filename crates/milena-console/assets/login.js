// The login form, with fields for each kind of credentials that the cluster accepts.

import { logInWithPassword, logInWithToken } from "./api.js";
import { h } from "./dom.js";
import { field } from "./parts.js";

/// Renders the form. `ways` has the flags `token` and `password`; `enter` is called on submit.
export function loginForm(ways, enter) {
  const submit = (event) => {
    event.preventDefault();
    const { username = "", password, token = "" } = Object.fromEntries(new FormData(event.currentTarget));
    if (token.trim()) logInWithToken(token.replace(/\s/g, ""));
    else if (username.trim()) logInWithPassword(username.trim(), password);
    // Clear secrets, so that a rejected one is not submitted again.
    for (const secret of event.currentTarget.querySelectorAll("[type=password]")) secret.value = "";
    enter();
  };
  const required = !(ways.token && ways.password);
  return h(
    "form",
    { class: "login", key: "login", onsubmit: submit },
    h("h1", null, "Log in"),
    h("p", null, "The console shows only what your user is authorized to see."),
    ways.password && [
      field("Username", h("input", { name: "username", autocomplete: "username", autocapitalize: "none", spellcheck: "false", required })),
      field("Password", h("input", { name: "password", type: "password", autocomplete: "current-password", required })),
    ],
    ways.token && [
      h("p", null, ways.password && "Or use a token. ", "To create a ServiceAccount token, run:"),
      h("pre", null, "kubectl create token NAME --audience milena"),
      field("Token", h("input", { name: "token", type: "password", autocomplete: "off", pattern: "[ -~]+", title: "A token contains only ASCII characters", required })),
    ],
    ways.token || ways.password
      ? [h("button", { class: "main" }, "Log in"), h("p", { class: "dim" }, "You stay logged in until you close this tab.")]
      : h("p", { class: "warn" }, "The cluster's listeners accept only client certificates, which the console does not support. Add a listener with password or token authentication, or use the milena CLI."),
  );
}
