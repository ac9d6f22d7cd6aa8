"""Java applications built on a framework. Each is a directory in drivers/ with a pom.xml."""

import subprocess

from . import clients, wait
from .driver import DRIVERS
from .outputs import text_of

# Puts the classes and their dependencies into one directory.
BUILD = ("mvn", "-q", "-B", "compile", "dependency:copy-dependencies")


class Application:
    """One application process. `release` overrides the framework version in its pom.xml."""

    def __init__(self, folder, main, *arguments, log, release=None, options=()):
        files = tuple(sorted((DRIVERS / folder).iterdir()))
        place, build = (f"{folder}-{release}", (*BUILD, f"-Drelease={release}")) if release else (folder, BUILD)
        built = clients.built(place, files, build) / "target"
        self.log = log.open("w+")
        self.process = subprocess.Popen(
            [
                *("java", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-Xmx512m", *options),
                *("-cp", f"{built}/classes:{built}/dependency/*", main, *map(str, arguments)),
            ],
            stdin=subprocess.DEVNULL,
            stdout=self.log,
            stderr=subprocess.STDOUT,
        )

    def output(self):
        return text_of(self.log)

    def until(self, check, what):
        """Waits for `check`, and fails if the application exits with an error first."""

        def checked():
            assert self.process.poll() in (None, 0), self.output()[-6000:]
            return check()

        return wait.until(checked, what, every=0.2)

    def wait_for_output(self, text):
        self.until(lambda: text in self.output(), f"the application to print {text!r}")

    def ends(self):
        self.until(lambda: self.process.poll() == 0, "the application to end")

    def kill(self):
        """Sends SIGKILL, so the application neither leaves its group nor ends its transactions."""
        self.process.kill()
        self.process.wait()
