"""Generates clients from the OpenAPI documents of samples, a deployment and the admin API, and uses them.

Usage: generators.py FOLDER_OF_THE_SAMPLES. It needs openapi-python-client, openapi-typescript and tsc.
"""

import importlib
import json
import pkgutil
import subprocess
import sys
import tempfile
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

DIALECTS = Path(__file__).resolve().parents[3] / "actors/api/src/openapi/components/dialects.json"


class Discovery(BaseHTTPRequestHandler):
    """A deployment whose handlers have the schemas of other libraries, and bodies without a schema."""

    def do_GET(self) -> None:
        schemas = json.loads(DIALECTS.read_text())
        payloads = {name: {"contentType": "application/json", "jsonSchema": schema} for name, schema in schemas.items()}
        payloads["upload"] = {"contentType": "application/octet-stream"}
        handlers = [{"name": name, "input": payload, "output": payload} for name, payload in payloads.items()]
        service = {"name": "Dialects", "ty": "SERVICE", "handlers": [*handlers, {"name": "untyped"}]}
        versions = {"minProtocolVersion": 5, "maxProtocolVersion": 5}
        self.send_response_only(200)
        self.send_header("content-type", "application/vnd.restate.endpointmanifest.v3+json")
        self.end_headers()
        self.wfile.write(json.dumps({"protocolMode": "REQUEST_RESPONSE", "services": [service], **versions}).encode())


@contextmanager
def sample(name: str, folder: Path) -> Iterator[dict[str, str]]:
    """Runs a sample on free ports of loopback, and yields the URLs of its listeners."""
    env = {f"ABIDE_{listener}__ADDR": "127.0.0.1:0" for listener in ["INGRESS", "ADMIN", "PEER"]}
    command = [Path(sys.argv[1], name), "--data", folder / f"{name}-data", "--deployments.loopback", "true"]
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, text=True) as process:
        try:
            urls: dict[str, str] = {}
            while not {"ingress", "admin"} <= urls.keys():
                words = next(process.stdout).split()
                if len(words) > 1:
                    urls[words[0]] = words[1]
            yield urls
        finally:
            process.kill()


def generate(url: str, package: str, folder: Path) -> None:
    """Fails if a generator warns, or if the Python client lacks an operation."""
    with urllib.request.urlopen(url) as response:
        document = json.load(response)
    source = f"{package}.json"
    (folder / source).write_text(json.dumps(document))
    (folder / "config.yml").write_text("post_hooks: []")
    options = ["--config", "config.yml", "--meta", "none", "--fail-on-warning"]
    for command in [
        ["openapi-typescript", source, "--default-non-nullable=false", "-o", f"{package}.ts"],
        ["openapi-python-client", "generate", "--path", source, "--output-path", package, *options],
    ]:
        subprocess.run(command, cwd=folder, check=True)
    importlib.invalidate_caches()
    modules = pkgutil.iter_modules([str(folder / package / "api/default")])
    operations = [importlib.import_module(f"{package}.api.default.{module.name}") for module in modules]
    assert len(operations) == sum(map(len, document["paths"].values())), package


def call(package: str, url: str, operation: str, *path: str, **arguments: Any) -> Any:
    with importlib.import_module(package).Client(url) as client:
        module = importlib.import_module(f"{package}.api.default.{operation}")
        response = module.sync_detailed(*path, client=client, **arguments)
    assert response.status_code < 300, response
    return response.parsed


def register_deployment(admin: str) -> None:
    with HTTPServer(("127.0.0.1", 0), Discovery) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        fields = {"uri": f"http://127.0.0.1:{server.server_port}", "use_http_11": True}
        body = importlib.import_module("admin.models").DeploymentBody.from_dict(fields)
        call("admin", admin, "post_deployments", body=body)
        server.shutdown()


def check(folder: Path) -> None:
    sys.path.insert(0, str(folder))
    with sample("tour", folder) as tour, sample("bank", folder) as bank:
        generate(f"{bank['admin']}/openapi", "admin", folder)
        register_deployment(bank["admin"])
        for admin in [bank["admin"], tour["admin"]]:
            for service in call("admin", admin, "get_services").services:
                generate(f"{admin}/services/{service.name}/openapi", f"{service.name.lower()}_client", folder)

        term = {"Sum": ["Zero", "One", {"Sum": []}]}
        assert importlib.import_module("dialects_client.models").TermVariant2.from_dict(term).to_dict() == term
        call("account_client", bank["ingress"], "deposit", "ada", body=5)
        assert call("account_client", bank["ingress"], "balance_read", "ada") == 5
        sent = call("account_client", bank["ingress"], "deposit_send", "ada", body=1, delay="1h")
        call("admin", bank["admin"], "get_invocations_id", sent.invocation_id)
        for subject in ["cluster", "deployments", "indexes", "invocations", "now", "schedules"]:
            call("admin", bank["admin"], f"get_{subject}")
    subprocess.run(["tsc", "--strict", "--noEmit", *folder.glob("*.ts")], cwd=folder, check=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        check(Path(temporary))
    print("ok")
