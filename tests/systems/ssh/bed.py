"""Simulated machines: OpenSSH servers in namespaces, with throw-away keys. It takes root.

Each has its own network, processes, /etc, /tmp, /var/tmp and users, and does not see this repository. From n6 on, each
has its own monotonic clock; the small stores rely on a common one.
Nothing of the real machine's configuration is read for SSH, or changed.
"""

import contextlib
import os
import shlex
import shutil
import subprocess
import time
from pathlib import Path

from crosswind.clusters.machine import namespaces

SSHD = "/usr/sbin/sshd"
SUBNET = "10.88.0"
OLDEST_PYTHON = "/mnt/bin/python3.9"
REPOSITORY = Path(__file__).parents[3]
SERVER = """\
HostKey /run/bed/host
AuthorizedKeysFile /run/bed/user.pub
PidFile none
StrictModes no
UsePAM no
PasswordAuthentication no
SetEnv LD_LIBRARY_PATH=/media
"""
# `admin` has sudo, and `guest` has not. Each login prints what looks like our own messages.
BOOT = r"""
set -e
mount -t tmpfs bed /run
mkdir -p /run/sshd /run/etc /run/work
cp -r "$1" /run/bed
chmod 755 /run/bed
mount -t overlay bed -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work /etc
cd /
mount -t tmpfs bed /media
[ -z "$4" ] || { mount --bind "$4" /mnt; ln -s /mnt/lib/libpython3.9.so.1.0 /media; }
for folder in "$2" /tmp /var/tmp /home; do mount -t tmpfs bed "$folder"; done
sed -i '/^root:/d; /^admin:/d; /^guest:/d' /etc/passwd /etc/shadow
for user in root:0 admin:2001 guest:2002; do
    echo "${user%:*}:x:${user#*:}:${user#*:}::/home:/bin/sh" >>/etc/passwd
    echo "${user%:*}:*:20000::::::" >>/etc/shadow
done
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers
echo 'echo 42; echo "[]"; echo "{}"; printf welcome' >/etc/ssh/sshrc
echo "$3" >/proc/sys/kernel/hostname
echo "127.0.0.1 localhost $3" >/run/hosts
mount --bind /run/hosts /etc/hosts
exec 3<&0
(read -r line <&3 || kill 1) &
echo ready
exec /usr/sbin/sshd -D -f /run/bed/sshd_config -E /run/sshd.log
"""


def refusal():
    """Return why there can be no machines here; "" if there can."""
    if missing := [it for it in (SSHD, "ssh", "ssh-keygen", "sudo", "ip", "nsenter") if not shutil.which(it)]:
        return f"not installed: {', '.join(missing)}; apt-get install openssh-server openssh-client sudo iproute2"
    return "" if os.geteuid() == 0 and namespaces.has("sys_admin") else "simulated machines need root"


def oldest_python():
    """Return the folder in which Python 3.9 is installed; "" if there is none. Machines have it at OLDEST_PYTHON."""
    installed = sorted(Path.home().glob(".pyenv/versions/3.9*/bin/python3.9"))
    found = (
        os.environ.get("CROSSWIND_OLDEST_PYTHON") or next(iter(installed), None) or shutil.which("python3.9")
    )
    return str(Path(found).resolve().parents[1]) if found else ""


class Bed:
    """Machines n1, n2, … at 10.88.0.1, …, and a network for the harness. All end with this process.

    command: for CROSSWIND_SSH. It also knows them as behind-n2 and so on, with n1 as their jump host
    """

    def __init__(self, directory):
        self._directory = directory
        self._servers = {}
        for key in ("host", "user"):
            subprocess.run(["ssh-keygen", "-q", "-N", "", "-t", "ed25519", "-f", directory / key], check=True)
        (directory / "sshd_config").write_text(SERVER)
        (directory / "known_hosts").write_text(f"{SUBNET}.* {(directory / 'host.pub').read_text()}")
        hosts = "".join(f"Host n{it} behind-n{it}\n HostName {SUBNET}.{it}\n" for it in range(1, 10))
        (directory / "config").write_text(
            f"{hosts}Host behind-*\n ProxyJump n1\nHost *\n User root\n IdentityFile {directory}/user\n"
            f" IdentitiesOnly yes\n IdentityAgent none\n UserKnownHostsFile {directory}/known_hosts\n"
            " GlobalKnownHostsFile /dev/null\n StrictHostKeyChecking yes\n KexAlgorithms curve25519-sha256\n"
        )
        self.command = shlex.join(["ssh", "-F", str(directory / "config")])
        self._switch = _started(["unshare", "--net", "sh", "-c", "echo ready; exec cat"])
        self.at_harness(
            f"ip link set lo up; ip link add switch type bridge; ip address add {SUBNET}.254/24 dev switch;"
            " ip link set switch up"
        )

    def names(self, count, first=1):
        """Return so many machines as a value of --ssh, and start those that are new."""
        names = [f"n{number}" for number in range(first, first + count)]
        for name in (it for it in names if it not in self._servers):
            spaces = ["--net", "--mount", "--uts", "--ipc", "--pid", "--fork", "--mount-proc", "--kill-child"]
            clock = ["--time", f"--monotonic={name[1:]}0000"] if name >= "n6" else []
            boot = ["sh", "-c", BOOT, "sh", str(self._directory), str(REPOSITORY), name, oldest_python()]
            server = self._servers[name] = _started(["unshare", *spaces, *clock, *boot])
            self.at_harness(
                f"ip link add {name} type veth peer eth0 netns {server.pid}; ip link set {name} master switch up"
            )
            self.on(
                name,
                f"ip link set lo up; ip address add {SUBNET}.{name[1:]}/24 dev eth0; ip link set eth0 up",
            )
            wait_until(lambda name=name: ":22 " in self.on(name, "ss -ltn"), f"sshd of {name} listens")
        return ",".join(names)

    def on(self, name, script):
        """Run a script on a machine, without SSH, and return its output."""
        first = Path(f"/proc/{self._servers[name].pid}/task/{self._servers[name].pid}/children").read_text()
        return _output(["nsenter", "-t", first.strip(), "--net", "--mount", "--pid", "sh", "-ec", script])

    def at_harness(self, script):
        return _output(["nsenter", "-t", str(self._switch.pid), "--net", "sh", "-ec", script])

    @contextlib.contextmanager
    def entered(self):
        """Put this thread, and all that it starts, into the harness' network."""
        with Path("/proc/thread-self/ns/net").open("rb") as own:
            namespaces.join(f"/proc/{self._switch.pid}/ns/net")
            try:
                yield
            finally:
                namespaces.join(f"/proc/self/fd/{own.fileno()}")

    @contextlib.contextmanager
    def unplugged(self, name):
        """Pull a machine's cable."""
        self.at_harness(f"ip link set {name} nomaster")
        try:
            yield
        finally:
            self.at_harness(f"ip link set {name} master switch; ip neighbour flush dev switch")
            for other in self._servers:
                self.on(other, "ip neighbour flush dev eth0")

    def leftovers(self, name):
        """Return the files, processes and packet queues on a machine that a run has made. Rules end with queues."""
        script = (
            "find /tmp /var/tmp /home -mindepth 1 -maxdepth 1; cat /proc/net/netfilter/nfnetlink_queue || true;"
            " for it in /proc/[0-9]*; do readlink $it/exe || true; done"
        )
        ours = ("/sshd", "/sshd-session", "/dash", "/bash", "/readlink")
        return [line for line in self.on(name, script).splitlines() if not line.endswith(ours)]

    def until_clean(self):
        """Wait until nothing of a run is left on any machine."""
        for name in self._servers:
            try:
                wait_until(lambda name=name: not self.leftovers(name), f"{name} is clean")
            except AssertionError as error:
                raise AssertionError(f"{error}; it has {self.leftovers(name)}") from None

    def close(self):
        for process in (*self._servers.values(), self._switch):
            process.communicate()


def wait_until(condition, what, within_s=60):
    deadline_s = time.monotonic() + within_s
    while not (answer := condition()):
        assert time.monotonic() < deadline_s, f"not within {within_s} s: {what}"
        time.sleep(0.05)
    return answer


def _started(command):
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
    assert process.stdout.readline() == b"ready\n", f"{command[:3]} has failed"
    return process


def _output(command):
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command[-1]}: {done.stderr}"
    return done.stdout
