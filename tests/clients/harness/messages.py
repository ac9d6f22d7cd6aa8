"""Encodes and decodes any version of any API, using Apache Kafka's own message definitions.

Messages are dictionaries keyed by the definitions' field names. Omitted fields get their defaults, and fields that the
version lacks are not sent. Topic IDs are `uuid.UUID`.
"""

import functools
import json
import re
import struct
import uuid
import zipfile
from pathlib import Path

from . import tools, wire

NUMBERS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d"}


@functools.cache
def definitions():
    """Returns the message definitions of the newest Kafka by name, such as `FetchRequest`."""
    with zipfile.ZipFile(next(Path(tools.libs(tools.NEWEST)).glob("kafka-clients-*.jar"))) as jar:
        texts = [jar.read(name).decode() for name in jar.namelist() if re.fullmatch(r"common/message/\w+\.json", name)]
    found = [json.loads(re.sub(r"(?m)^\s*//.*$", "", text), strict=False) for text in texts]
    return {definition["name"]: definition for definition in found}


@functools.cache
def versions(text):
    """Parses `1-3`, `2+`, `0` or `none` into a range."""
    if text == "none":
        return range(0)
    first, _, last = text.replace("+", "-32767").partition("-")
    return range(int(first), int(last or first) + 1)


def unsigned_varint(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + unsigned_varint(number >> 7)


class Codec:
    """One version of one message."""

    def __init__(self, name, version):
        self.definition, self.version = definitions()[name], version
        self.is_flexible = version in versions(self.definition["flexibleVersions"])
        self.common = {one["name"]: one["fields"] for one in self.definition.get("commonStructs", [])}
        self.data, self.at = b"", 0

    def encode(self, message):
        return self._write_structure(self.definition["fields"], message)

    def decode(self, data):
        self.data, self.at = data, 0
        message = self._read_structure(self.definition["fields"])
        assert self.at == len(data), f"{len(data) - self.at} trailing bytes after {message}"
        return message

    def _present(self, fields):
        return [field for field in fields if self.version in versions(field["versions"])]

    def _is_nullable(self, field):
        return self.version in versions(field.get("nullableVersions", "none"))

    def _default(self, field):
        kind, text = field["type"], str(field.get("default", ""))
        if text == "null":
            return None
        if kind == "bool":
            return text.lower() == "true"
        if kind in NUMBERS:
            return int(text or "0", 0)
        if kind.startswith("[]"):
            return []
        return {"string": text, "bytes": b"", "records": b"", "uuid": uuid.UUID(int=0)}.get(kind, {})

    def _write_structure(self, fields, message):
        unknown = set(message) - {field["name"] for field in fields}
        assert not unknown, f"unknown fields: {unknown}"
        out, tagged = b"", []
        for field in self._present(fields):
            if "tag" not in field:
                out += self._write(field, field["type"], message.get(field["name"], self._default(field)))
            elif field["name"] in message:
                value = self._write(field, field["type"], message[field["name"]])
                tagged.append(unsigned_varint(int(field["tag"])) + unsigned_varint(len(value)) + value)
        return out + unsigned_varint(len(tagged)) + b"".join(tagged) if self.is_flexible else out

    def _write(self, field, kind, value):
        if kind in NUMBERS:
            return struct.pack(">" + NUMBERS[kind], value)
        if kind == "uuid":
            return value.bytes
        if kind in ("string", "bytes", "records") or kind.startswith("[]"):
            value = value.encode() if isinstance(value, str) else value
            length = -1 if value is None else len(value)
            fixed = ">h" if kind == "string" else ">i"
            head = unsigned_varint(length + 1) if self.is_flexible else struct.pack(fixed, length)
            if kind.startswith("[]"):
                return head + b"".join(self._write(field, kind[2:], element) for element in value or [])
            return head + (value or b"")
        if value is None:
            return b"\xff"
        marker = b"\x01" if kind == field["type"] and self._is_nullable(field) else b""
        return marker + self._write_structure(field.get("fields") or self.common[kind], value)

    def _take(self, length):
        assert self.at + length <= len(self.data), "the message is truncated"
        self.at += length
        return self.data[self.at - length : self.at]

    def _number(self, code):
        return struct.unpack(">" + code, self._take(struct.calcsize(code)))[0]

    def _varint(self):
        byte = self._number("B")
        return byte if byte < 0x80 else byte & 0x7F | self._varint() << 7

    def _read_structure(self, fields):
        fields = self._present(fields)
        message = {field["name"]: self._read(field, field["type"]) for field in fields if "tag" not in field}
        tagged = {int(field["tag"]): field for field in fields if "tag" in field}
        for _ in range(self._varint() if self.is_flexible else 0):
            field, size = tagged.get(self._varint()), self._varint()
            if field:
                message[field["name"]] = self._read(field, field["type"])
            else:
                self._take(size)
        return message

    def _read(self, field, kind):
        if kind in NUMBERS:
            return self._number(NUMBERS[kind])
        if kind == "uuid":
            return uuid.UUID(bytes=self._take(16))
        if kind in ("string", "bytes", "records") or kind.startswith("[]"):
            length = self._varint() - 1 if self.is_flexible else self._number("h" if kind == "string" else "i")
            if length < 0:
                assert self._is_nullable(field), f"{field['name']} is null"
                return None
            if kind.startswith("[]"):
                return [self._read(field, kind[2:]) for _ in range(length)]
            return self._take(length).decode() if kind == "string" else self._take(length)
        if kind == field["type"] and self._is_nullable(field) and self._number("b") < 0:
            return None
        return self._read_structure(field.get("fields") or self.common[kind])


class Client(wire.Connection):
    """One connection. `client.call("Metadata", 13, Topics=[{"Name": "orders"}])` returns the response."""

    def call(self, api, version, **fields):
        self.send_request(api, version, **fields)
        return self.read_response(api, version)

    def send_request(self, api, version, **fields):
        request = Codec(f"{api}Request", version)
        # Flexible headers end with tagged fields, except in the ApiVersions response.
        tags = b"\0" if request.is_flexible else b""
        self.send(request.definition["apiKey"], version, tags + request.encode(fields))

    def read_response(self, api, version):
        response = Codec(f"{api}Response", version)
        has_tags = response.is_flexible and api != "ApiVersions"
        return response.decode(self.receive()[1 if has_tags else 0 :])
