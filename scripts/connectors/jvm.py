"""What the checks of Java programs share."""

import os
import subprocess
import sys
import tempfile
from urllib.parse import parse_qs, urlsplit


def java_options(uri: str) -> list[str]:
    """Returns options for a short run that trust the URI's CA, because the Java driver ignores tlsCAFile."""
    options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", f"-Djava.io.tmpdir={tempfile.gettempdir()}"]
    for ca in parse_qs(urlsplit(uri).query).get("tlsCAFile", []):
        store = os.path.join(tempfile.mkdtemp(), "trust.p12")
        command = ["keytool", "-importcert", "-noprompt", "-file", ca, "-keystore", store, "-storepass", "changeit"]
        subprocess.run(command, check=True, capture_output=True)
        options += [f"-Djavax.net.ssl.trustStore={store}", "-Djavax.net.ssl.trustStorePassword=changeit"]
    return options


def start_server(*command: str) -> subprocess.Popen[bytes]:
    """Starts a process that ends with this one, also if the check is killed."""
    return subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], stdin=subprocess.DEVNULL, stdout=sys.stderr)
