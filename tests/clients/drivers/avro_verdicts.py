"""Reads (writer, reader) schema pairs and prints whether the Avro library considers each compatible."""

import json
import sys

from avro.compatibility import ReaderWriterCompatibilityChecker, SchemaCompatibilityType
from avro.schema import parse


def reads(writer, reader):
    result = ReaderWriterCompatibilityChecker().get_compatibility(parse(reader), parse(writer))
    return result.compatibility is SchemaCompatibilityType.compatible


json.dump([reads(*pair) for pair in json.load(sys.stdin)], sys.stdout)
