"""The real control plane of Kubernetes on loopback: etcd, the API server and the controllers."""

import asyncio
import contextlib
import json
import os
import secrets
import subprocess

from tests.support.certificates import write_certificate
from tests.support.ports import free_port
from tests.support.programs import program
from tests.support.waiting import eventually

_CONTROLLERS = "statefulset,deployment,replicaset,disruption,endpointslice,serviceaccount"


class ControlPlane:
    """A cluster without machines; `tests.support.kubelet` adds those.

    Attributes:
        config: path of the administrator's kubeconfig.
    """

    def __init__(self, directory):
        directory.mkdir()
        self.directory, self._port, self._servers = directory, free_port(), {}
        token = secrets.token_hex()
        (directory / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
        self.config = self.write_config(directory / "kubeconfig", token)

    def write_config(self, path, token):
        """Write a kubeconfig for the owner of a token, and return its path."""
        cluster = {
            "server": f"https://127.0.0.1:{self._port}",
            "certificate-authority": str(self.directory / "apiserver.crt"),
        }
        config = {
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": token}}],
        }
        path.touch(0o600)
        path.write_text(json.dumps(config))
        return path

    async def run(self, line, *more):
        """Run `helm` or `kubectl` as the administrator, and return what it has printed."""
        name, *words = line.split()
        process = await asyncio.create_subprocess_exec(
            program(name),
            *words,
            *more,
            env={"PATH": os.defpath, "HOME": str(self.directory), "KUBECONFIG": str(self.config)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        try:
            output = (await process.communicate())[0].decode()
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
        if process.returncode:
            raise CommandError(f"{line}: {output}")
        return output

    @contextlib.asynccontextmanager
    async def running(self):
        """Run the servers, once they accept pods."""
        clients, peers = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        write_certificate(self.directory, "accounts")
        try:
            self._start(
                "etcd-3.4",
                f"--listen-client-urls={clients} --advertise-client-urls={clients}",
                f"--listen-peer-urls={peers} --unsafe-no-fsync",
            )
            self._start(
                "kube-apiserver",
                f"--etcd-servers={clients} --cert-dir=. --secure-port={self._port}",
                "--bind-address=127.0.0.1 --advertise-address=127.0.0.1",
                "--endpoint-reconciler-type=none --service-cluster-ip-range=10.0.0.0/24",
                "--token-auth-file=tokens.csv --authorization-mode=RBAC",
                "--service-account-issuer=test --service-account-key-file=accounts.pem",
                "--service-account-signing-key-file=accounts.key",
            )
            await eventually(lambda: self._answers("/readyz"), interval_s=0.5)
            self._start(
                "kube-controller-manager",
                f"--kubeconfig=kubeconfig --controllers={_CONTROLLERS}",
                "--secure-port=0 --leader-elect=false",
            )
            account = "/api/v1/namespaces/default/serviceaccounts/default"
            await eventually(lambda: self._answers(account), interval_s=0.5)
            yield self
        finally:
            for server in self._servers.values():
                server.kill()
                server.wait()

    def _start(self, name, *options):
        with (self.directory / f"{name}.log").open("wb") as log:
            self._servers[name] = subprocess.Popen(
                [program(name), *" ".join(options).split()],
                cwd=self.directory,
                env={},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    async def _answers(self, path):
        for name, server in self._servers.items():
            assert server.poll() is None, (self.directory / f"{name}.log").read_text()[-2000:]
        with contextlib.suppress(CommandError):
            return await self.run("kubectl get --raw", path)
        return ""


class CommandError(Exception):
    """Helm or kubectl has failed; the message has its output."""
