"""Host-level access to the test cluster: commands in the pod network, processes, and nodes."""
import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

from harness.wait import PATIENCE, Refused, until

TOOL = os.environ["MILENA_CLUSTER_TOOL"]
# State directory of TOOL, the script that runs the test Kubernetes. It holds the control plane's PID files.
STATE = Path(os.environ.get("CLUSTER_DIR", "/var/tmp/milena-cluster"))


def tool(*arguments):
    done = subprocess.run([TOOL, *map(str, arguments)], text=True, capture_output=True, check=False)
    if done.returncode != 0:
        print(done.stderr)  # shown in the report of a failed test
        done.check_returncode()
    return done.stdout


def environment(security):
    """Returns the environment for a driver that uses these kafka-python security options."""
    return {**os.environ, "MILENA_TEST_SECURITY": json.dumps(security or {})}


def inside(*command, check=True, input=None, security=None):
    """Runs a command in the pod network and returns its standard output."""
    # Allow twice the drivers' timeout, so that a driver times out first and reports why.
    done = subprocess.run(
        [TOOL, "exec", *map(str, command)], text=True, capture_output=True, timeout=2 * PATIENCE, input=input, check=False,
        env=environment(security),
    )
    if check and done.returncode != 0:
        raise AssertionError(f"{command} failed ({done.returncode}):\n{done.stdout}\n{done.stderr}")
    return done.stdout


def start_inside(*command, security=None):
    """Starts a command in the pod network, with pipes for its standard streams."""
    return subprocess.Popen(
        [TOOL, "exec", *map(str, command)], text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
        stderr=subprocess.PIPE, bufsize=1, start_new_session=True, env=environment(security),
    )


def host_and_port(address, port):
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


def http_get(address, port, path, check=True, seconds=None):
    """Sends a GET request to a pod and returns the body. Without `seconds`, a deleted pod blocks it for minutes."""
    limit = ["timeout", str(seconds)] if seconds else []
    try:
        return inside(*limit, "/bin/busybox", "wget", "-q", "-O", "-", f"http://{host_and_port(address, port)}/{path}", check=check)
    except AssertionError as error:
        raise Refused(str(error)) from None


def python(driver, *arguments):
    """Returns the command line that runs a driver with this run's Python."""
    return [sys.executable, str(Path(__file__).parent.parent / "drivers" / driver), *map(str, arguments)]


def run_check_driver(driver, *arguments):
    """Runs a driver that prints unmet conditions, and raises `Refused` if it prints any."""
    if findings := inside(*python(driver, *arguments)):
        raise Refused(findings)


def pid_of_pod(pod, namespace="default"):
    """Returns the pod's PID. Waits, because a restarted container can serve before Kubernetes reports it."""
    return int(until(f"{pod} has a process", lambda: tool("pid", pod, namespace).strip()))


def find_pid(pod, namespace="default"):
    """Returns the pod's PID, or None if it is not running. Kubernetes reports an exited container for a while."""
    try:
        pid = int(tool("pid", pod, namespace))
        return pid if Path(f"/proc/{pid}/comm").read_text().startswith("milena") else None
    except (subprocess.CalledProcessError, ValueError, FileNotFoundError):
        return None


def kill_pod_process(pod, namespace="default", how=signal.SIGKILL):
    os.kill(pid_of_pod(pod, namespace), how)


def connections(pid, port):
    """Returns the inodes of the process's established connections to the given remote port."""
    mine = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            mine.add(os.readlink(descriptor))
    lines = [line.split() for table in Path(f"/proc/{pid}/net").glob("tcp*") for line in table.read_text().splitlines()[1:]]
    connected = [line[9] for line in lines if line[2].endswith(f":{port:04X}") and line[3] == "01"]
    return {socket for socket in connected if f"socket:[{socket}]" in mine}


def tag_image(image, tag):
    """Adds a tag to an image on every node and returns the new reference."""
    new = f"{image.rpartition(':')[0]}:{tag}"
    for node in STATE.glob("node-*/containerd.sock"):
        command = ["ctr", "-a", str(node), "-n", "k8s.io", "images", "tag", "--force", image, new]
        subprocess.run(command, check=True, capture_output=True)
    return new


def control_plane(name, how):
    """Sends a signal to a control plane component, such as kube-apiserver or etcd."""
    os.kill(int((STATE / "pid" / name).read_text()), how)
