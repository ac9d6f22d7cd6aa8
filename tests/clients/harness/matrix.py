"""The client matrix: one row per client and one column per feature, filled in from test results."""

from pathlib import Path

from . import clients

HEADER = """# Client matrix

Each cell is the result of testing the real client against a real broker: `yes` means passed, `no` means failed, and
`-` means that the client does not support the feature. `tests/clients/run --matrix docs/reference/clients.md` generates it.

"""


class Recorder:
    """A pytest plugin that records results. With xdist, only the controlling process writes the matrix."""

    def __init__(self, path):
        self.path, self.cells = path, {}

    def pytest_runtest_logreport(self, report):
        for key, cell in report.user_properties:
            if key != "cell" or report.skipped:
                continue
            self.cells[tuple(cell)] = self.cells.get(tuple(cell), True) and not report.failed

    def pytest_sessionfinish(self, session):
        if self.path and not hasattr(session.config, "workerinput"):
            Path(self.path).write_text(table(self.cells))


def table(cells):
    """Renders the page. Cells whose test did not run are marked, so a partial run cannot pass for a full one."""
    rows = [["client", *clients.FEATURES.values()]]
    for client in clients.CLIENTS:
        row = [client.name]
        for feature in clients.FEATURES:
            if feature not in client.can:
                row.append("-")
            else:
                row.append({True: "yes", False: "no", None: "not run"}[cells.get((client.name, feature))])
        rows.append(row)
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    lines = ["| " + " | ".join(cell.ljust(width) for cell, width in zip(row, widths)) + " |" for row in rows]
    lines.insert(1, "|" + "|".join("-" * (width + 2) for width in widths) + "|")
    return HEADER + "\n".join(lines) + "\n"
