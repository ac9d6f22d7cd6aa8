// The dialog that registers a schema.

import { post } from "./api.js";
import { area, ask, field, pairs, text } from "./changes.js";
import { line } from "./format.js";
import { go, link } from "./place.js";
import { choice, notify } from "./parts.js";

export const FORMAT_NAMES = { AVRO: "Avro", JSON: "JSON Schema", PROTOBUF: "Protobuf" };

/// Parses one NAME=SUBJECT:VERSION per line. Without a version, a reference means the latest one.
function parseReferences(lines) {
  return pairs(lines, "=").map(([name, target]) => {
    const [, subject, version = -1] = target.match(/^(.*?)(?::(-1|\d+))?$/s);
    return { name, subject, version: Number(version) };
  });
}

/// Opens the dialog, optionally filled in with an existing version of a subject.
export function registerSchema(subject = "", { schemaType = "AVRO", schema = "", references = [] } = {}) {
  const referenceLines = references.map((one) => `${one.name}=${one.subject}:${one.version}`).join("\n");
  const fields = [
    field("Subject", text("subject", { value: subject, required: true, pattern: ".*\\S.*", autocapitalize: "none" }), "Usually TOPIC-value or TOPIC-key"),
    field("Type", choice("schemaType", Object.entries(FORMAT_NAMES), schemaType)),
    field("Schema", area("schema", 12, { required: true, autofocus: Boolean(subject) }, schema)),
    field("References", area("references", 2, {}, referenceLines), "Optional; one NAME=SUBJECT:VERSION per line"),
  ];
  ask("Register schema", "Register", fields, async (given) => {
    const name = given.subject === subject ? subject : given.subject.trim();
    const { id, existingVersion } = await post("subjects", { ...given, subject: name, references: parseReferences(given.references) });
    if (existingVersion !== null) return `Nothing changed: this schema is already version ${existingVersion} of ${line(name)}.`;
    go(link(["schemas", name]));
    notify(`Registered the schema with ID ${id}.`);
  });
}
