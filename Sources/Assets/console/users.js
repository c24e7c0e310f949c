/** The users and roles of this node. They come from files, so the page only shows them. */
import { element, field, fill, form, hint, panel, run, table, wide } from "./elements.js";
import { count } from "./format.js";

export function users(root, { node, signal }) {
  const [userList, roleList] = [element("div", { class: "stack" }), element("div", { class: "stack" })];
  async function show({ prefix = "" } = {}) {
    const paths = [`/api/v1/users?prefix=${encodeURIComponent(prefix.trim())}`, "/api/v1/roles"];
    const [found, { roles, anonymousRole, tokenRole }] =
      await Promise.all(paths.map((path) => node.ask("GET", path, undefined, signal)));
    const defined = new Set(roles.map(({ name }) => name));
    fill(userList,
      found.users.length
        ? table("Users", ["User", "Roles", "Groups"], found.users.map((user) => rowOfUser(user, defined)))
        : element("p", {}, prefix ? "No user's name begins with this text." : "No user can log in with a password."),
      found.more && hint(`These are the first ${count(found.users.length)} users. Search to find the others.`),
      hint("Users who get their tokens elsewhere are not listed. Their roles are in their tokens."));
    fill(roleList, table("Roles", ["Role", "Allows"], roles.map(rowOfRole)),
      hint(`Tokens without roles have the role “${tokenRole}”. Clients without a token `,
        anonymousRole ? `have the role “${anonymousRole}”. ` : "are refused. ",
        "Except for admins, the permission of a topic must also allow an action."));
  }
  const prefix = element("input", {
    name: "prefix", type: "search", autocomplete: "off", spellcheck: "false", placeholder: "The beginning of a name",
  });
  fill(root, element("h2", {}, "Users and roles"),
    element("h3", {}, "Roles"), roleList,
    panel("How to change users and roles",
      hint("Each node reads them from its own files. Make the change on every node, then run ",
        code("systemctl reload roost"), " or send SIGHUP."),
      hint("To add or change a user, run ", code("roost user add NAME --role ROLE"), ". To remove a user, delete ",
        "the line in the users file. Tokens from earlier logins keep their roles until they expire."),
      hint("To change a role, edit ", code("roles"), " in the configuration file.")),
    element("h3", {}, "Users"),
    form({ class: "row", role: "search" }, show, wide(field("Find", prefix)), element("button", {}, "Find")),
    userList);
  run(root, () => show());
}

const code = (text) => element("code", {}, text);

function rowOfUser({ name, roles, groups }, defined) {
  const unknown = roles.filter((role) => !defined.has(role));
  return [
    element("a", { href: `#/connections?${new URLSearchParams({ user: name })}`, title: "Show the connections" }, name),
    [roles.join(", ") || "–",
      unknown.length > 0 && element("small", { class: "failed" }, ` Not defined: ${unknown.join(", ")}`)],
    groups.join(", ") || "–",
  ];
}

function rowOfRole({ name, unrestricted, grants }) {
  const lines = grants.map(({ actions, topics }) =>
    element("div", {}, `${actions.join(", ")} on `, code(topics.join(", "))));
  return [element("strong", {}, name), unrestricted ? "everything" : lines.length ? lines : "nothing"];
}
