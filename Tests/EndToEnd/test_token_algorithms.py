"""Tests the signature algorithms of tokens with all hash sizes."""

import base64
import hmac
import json

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa, utils
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from centrifugo import Raw
from cluster import Cluster
from tokens import SECRET, auth_flags, token


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def sign(key, bits, text):
    if isinstance(key, bytes):
        return hmac.digest(key, text, f"sha{bits}")
    digest = getattr(hashes, f"SHA{bits}")()
    if isinstance(key, rsa.RSAPrivateKey):
        return key.sign(text, padding.PKCS1v15(), digest)
    numbers = utils.decode_dss_signature(key.sign(text, ec.ECDSA(digest)))
    return b"".join(number.to_bytes((key.key_size + 7) // 8, "big") for number in numbers)


def is_accepted(node, key, **head):
    text = ".".join(encode(json.dumps(part).encode()) for part in (head, {"sub": "ann"}))
    client = Raw(node)
    answer = client.ask("connect", token=f"{text}.{encode(sign(key, head['alg'][2:], text.encode()))}")
    client.socket.close()
    return isinstance(answer, dict)


def test_a_key_verifies_only_the_algorithms_of_its_kind(tmp_path):
    rsa_key = rsa.generate_private_key(65_537, 2_048)
    p384, p521 = ec.generate_private_key(ec.SECP384R1()), ec.generate_private_key(ec.SECP521R1())
    point, modulus = p521.public_key().public_numbers(), rsa_key.public_key().public_numbers().n
    x, y = (encode(each.to_bytes(66, "big")) for each in (point.x, point.y))
    key_set = [
        {"kid": "ec", "alg": "ES512", "kty": "EC", "crv": "P-521", "x": x, "y": y},
        {"kid": "rsa", "alg": "RS384", "kty": "RSA", "n": encode(modulus.to_bytes(256, "big")), "e": "AQAB"},
    ]
    pems = [key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo) for key in (rsa_key, p384)]
    files = [tmp_path / name for name in ("rsa.pem", "ec.pem", "keys.json")]
    for file, content in zip(files, [*pems, json.dumps({"keys": key_set}).encode()]):
        file.write_bytes(content)
    settings = f"auth-key-files: {json.dumps([str(file) for file in files])}"
    with Cluster(1, *auth_flags(tmp_path, settings), token=token("root", ["admin"])) as (node,):
        for bits in (256, 384, 512):
            assert is_accepted(node, SECRET.encode(), alg=f"HS{bits}")
            assert not is_accepted(node, pems[0], alg=f"HS{bits}")
            assert is_accepted(node, rsa_key, alg=f"RS{bits}")
            assert is_accepted(node, rsa_key, alg=f"RS{bits}", kid="rsa") == (bits == 384)
            assert is_accepted(node, p384, alg=f"ES{bits}") == (bits == 384)
            assert is_accepted(node, p521, alg=f"ES{bits}", kid="ec") == (bits == 512)
