"""Finds the changes to a JSON or OpenAPI schema that reject or alter a document that used to be valid."""

LOWER_BOUNDS = ("minimum", "minLength", "minItems", "minProperties")
UPPER_BOUNDS = ("maximum", "maxLength", "maxItems", "maxProperties")
# Any new value of these constraints counts as stricter, because the two values cannot be ordered.
OPAQUE = ("type", "format", "pattern", "const", "$ref", "anyOf", "oneOf", "allOf", "not", "x-kubernetes-list-type")
PERMISSIONS = ("nullable", "x-kubernetes-preserve-unknown-fields", "x-kubernetes-int-or-string")


def rules(schema):
    return {validation["rule"] for validation in schema.get("x-kubernetes-validations", [])}


def breaks(old, new, path=""):
    """Yields a description of each incompatible change."""
    if old is False or new is True:
        return
    if new is False:
        yield f"{path}: removed"
        return
    old = {} if old is True else old
    changed = [
        *(key for key in LOWER_BOUNDS if key in new and (key not in old or new[key] > old[key])),
        *(key for key in UPPER_BOUNDS if key in new and (key not in old or new[key] < old[key])),
        *(key for key in OPAQUE if key in new and new[key] != old.get(key)),
        *(key for key in PERMISSIONS if old.get(key) and not new.get(key)),
    ]
    if old.get("default") != new.get("default"):
        changed.append("default")
    if "enum" in new and not ("enum" in old and set(old["enum"]) <= set(new["enum"])):
        changed.append("enum")
    if not set(new.get("required", [])) <= set(old.get("required", [])):
        changed.append("required")
    yield from (f"{path}: {key} changed from {old.get(key)} to {new.get(key)}" for key in changed)
    yield from (f"{path}: new rule {rule}" for rule in rules(new) - rules(old))
    for key in ("properties", "definitions"):
        for name, child in old.get(key, {}).items():
            yield from breaks(child, new.get(key, {}).get(name, False), f"{path}.{name}")
    for key in ("items", "additionalProperties"):
        yield from breaks(old.get(key, True), new.get(key, True), f"{path}.*")
