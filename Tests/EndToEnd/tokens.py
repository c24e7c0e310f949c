"""Creates valid and invalid JSON Web Tokens (RFC 7519)."""

import base64
import hashlib
import hmac
import json
import subprocess
import time

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, utils

from cluster import BINARY

PASSWORD = "correct horse battery staple"
SECRET = "a secret of the end-to-end tests, 0123456789abcdef"


def auth_flags(folder, configuration=""):
    """Returns the flags of a node that requires tokens. Writes the secret, and the configuration if there is one, to
    the folder."""
    secret = folder / "secret"
    secret.write_text(SECRET)
    secret.chmod(0o600)
    flags = ["--auth-secret-file", str(secret)]
    if configuration:
        (folder / "roost.yaml").write_text(configuration)
        flags += ["--config", str(folder / "roost.yaml")]
    return flags


def login_flags(folder, *names):
    """Returns the flags of a node that requires tokens, and where these users can log in with `PASSWORD`."""
    users = folder / "users"
    for name in names:
        add = [str(BINARY), "user", "add", name, "--users-file", str(users), "--role", "user"]
        subprocess.run(add, input=f"{PASSWORD}\n", text=True, check=True, capture_output=True)
    return [*auth_flags(folder), "--users-file", str(users)]


def _part(content):
    text = content if isinstance(content, bytes) else json.dumps(content).encode()
    return base64.urlsafe_b64encode(text).rstrip(b"=")


def token(subject, roles=(), secret=SECRET, lifetime=3_600, algorithm="HS256", **claims):
    """Creates a token signed with HS256, or an unsigned one if the algorithm is `none`."""
    head = {"alg": algorithm, "typ": "JWT"}
    body = {"sub": subject, "exp": int(time.time()) + lifetime, "roles": list(roles or ()), **claims}
    if roles is None:
        del body["roles"]
    signed = _part(head) + b"." + _part(body)
    signature = b"" if algorithm == "none" else hmac.new(secret.encode(), signed, hashlib.sha256).digest()
    return (signed + b"." + _part(signature)).decode()


def es384_token(key, **claims):
    """Creates a token that is signed with a private P-384 key."""
    signed = _part({"alg": "ES384"}) + b"." + _part(claims)
    numbers = utils.decode_dss_signature(key.sign(signed, ec.ECDSA(hashes.SHA384())))
    return (signed + b"." + _part(b"".join(number.to_bytes(48, "big") for number in numbers))).decode()
